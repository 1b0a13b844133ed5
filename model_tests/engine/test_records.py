"""Test the format of records with round trips, refused values and foreign bytes.

See requirements W1, W7, D25 and D30.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate import ConfigError, Refused
from lychgate.disk.format import (
    WalAdd,
    WalRemove,
    dead_line,
    decode_payload,
    parse_dead,
    parse_wal,
    quote_id,
    record_id,
    unquote_id,
    wal_add_line,
    wal_remove_line,
)
from lychgate.records import (
    ERROR_TEXT_MAX,
    JSON,
    Codec,
    DeadTask,
    Undecodable,
    check_codec,
    check_id,
    describe_error,
    id_text,
)
from lychgate.sql.rows import shown, stored
from lychgate_core.lines import seal

texts = st.text(st.characters(exclude_categories=()), max_size=12).filter(
    lambda text: not text or is_accepted(text)
)  # This includes lone surrogates.
ids = texts.filter(bool)
values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | texts,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=8,
)
times = st.none() | st.floats(min_value=1e-9, max_value=1e18)


def is_accepted(task_id: str) -> bool:
    try:
        check_id(task_id)
    except Refused:
        return False
    return True


class Reversing:
    """This codec produces bytes that are not text."""

    name = "reversing"

    def dumps(self, value: object) -> bytes:
        return JSON.dumps(value)[::-1] + b"\xff\n:"

    def loads(self, data: bytes) -> object:
        return JSON.loads(data[:-3][::-1])


CODECS: list[Codec] = [JSON, Reversing()]


def dead(context: object = None, **changes: object) -> DeadTask:
    fields: dict[str, object] = {
        "task_id": "id",
        "task_class": "Job",
        "attempts": 3,
        "error_class": "ValueError",
        "error_message": "no",
        "failed_at": 12.5,
        "enqueued_at": None,
    }
    return DeadTask(context=context, **{**fields, **changes})  # type: ignore[arg-type]  # They vary.


# --- Ids -----------------------------------------------------------------------------------------


@given(ids | st.text("%:3A0\n", min_size=1))
def test_a_quoted_id_survives_a_round_trip(task_id: str) -> None:
    """An id may contain `:`, a newline, NUL, `%` and lone surrogates (W1, D25)."""
    field = quote_id(task_id)
    assert unquote_id(field) == task_id
    assert not set(field) & set(b":\n\r\0\x7f")


@given(texts | st.text('\\"u0\0\n'))
def test_text_survives_a_round_trip_through_sql(text: str) -> None:
    """The stored form is ASCII without NUL, which every database accepts (Q2, D25)."""
    assert stored(text).isascii() and "\0" not in stored(text)
    assert shown(stored(text)) == text


@given(ids, ids)
def test_different_ids_have_different_encodings(one: str, other: str) -> None:
    """Different ids have different encodings, in the WAL and in the dead-letter file (W1)."""
    assert (quote_id(one) == quote_id(other)) == (one == other)
    assert (id_text(one) == id_text(other)) == (one == other)


@pytest.mark.parametrize("task_id", ["", None, 3, b"id", "\ud83d\ude00", ["id"]])
def test_an_invalid_id_is_refused(task_id: object) -> None:
    """A surrogate pair is refused, because it would be read back as a single character (D25)."""
    with pytest.raises(Refused):
        check_id(task_id)


# --- The WAL -------------------------------------------------------------------------------------


@pytest.mark.parametrize("codec", CODECS)
@given(ids, values, times)
def test_a_task_survives_a_round_trip(
    codec: Codec, task_id: str, task: object, publish_at: float | None
) -> None:
    """Any id, JSON value and due time survive a round trip (W1, W14)."""
    line = wal_add_line(codec, task_id, task, publish_at)
    assert line.endswith(b"\n") and line.count(b"\n") == 1
    record = parse_wal(line[9:-1])
    assert isinstance(record, WalAdd)
    assert (record.task_id, record.publish_at) == (task_id, publish_at)
    assert decode_payload(codec, record.payload) == task


@given(ids)
def test_a_removal_survives_a_round_trip(task_id: str) -> None:
    """The record of a removal survives a round trip (W1)."""
    assert parse_wal(wal_remove_line(task_id)[9:-1]) == WalRemove(task_id)


@given(
    st.binary(max_size=60)
    | st.tuples(st.sampled_from([b"add:", b"rem:"]), st.binary()).map(b"".join)
)
def test_foreign_bodies_never_raise(body: bytes) -> None:
    """No parser raises an exception, whatever bytes a line contains (W7, F3)."""
    record = parse_wal(body)
    if isinstance(record, WalAdd):
        decode_payload(JSON, record.payload)
        decode_payload(Reversing(), record.payload)
    parse_dead(JSON, body)
    record_id(body)


@pytest.mark.parametrize(
    "publish_at", [math.nan, math.inf, -1.0, -math.inf, 10**400, "soon", True, b"1", [1], 1j]
)
def test_an_invalid_time_is_refused(publish_at: object) -> None:
    """An invalid due time raises Refused before anything is written (D25)."""
    with pytest.raises(Refused):
        wal_add_line(JSON, "id", None, publish_at)  # type: ignore[arg-type]  # It is invalid.


def test_an_int_of_a_subclass_is_a_time() -> None:
    """`publish_at` is written as a number, however its class prints it (W1)."""

    class Hour(enum.IntEnum):
        ONE = 3600

    assert b":3600.0:" in wal_add_line(JSON, "id", None, Hour.ONE)


def test_the_payload_of_an_unknown_codec_is_kept_as_bytes() -> None:
    """A reader without the codec gets the codec's name and the original bytes (D30, W7)."""
    line = wal_add_line(Reversing(), "id", {"a": 1}, None)
    record = parse_wal(line[9:-1])
    assert isinstance(record, WalAdd)
    kept = decode_payload(JSON, record.payload)
    assert kept == Undecodable("reversing", Reversing().dumps({"a": 1}))


# --- Refused values ------------------------------------------------------------------------------


class Liar(dict[str, object]):
    """This context raises an exception whenever it is read."""

    def __iter__(self) -> Iterator[str]:
        raise RuntimeError("no iteration")

    def items(self) -> Iterator[tuple[str, object]]:  # type: ignore[override]  # This is the bug.
        raise ZeroDivisionError

    def get(self, *args: object) -> object:
        raise KeyError("get")


class Sulk(Exception):
    def __str__(self) -> str:
        raise RuntimeError("no text")


class Mute(Exception):
    def __str__(self) -> str:
        return 3  # type: ignore[return-value]  # It is wrong on purpose.


def nested(depth: int) -> object:
    value: object = []
    for _ in range(depth):
        value = [value]
    return value


UNENCODABLE = [
    math.nan,
    [math.inf],
    {1, 2},
    object(),
    nested(100_000),
    Liar(a=1),
    10**5000,
    "\ud83d\ude00",
    {"\ud83d\ude00": 1},
    {("a", "b"): 1},
]


@pytest.mark.parametrize("value", UNENCODABLE, ids=lambda value: type(value).__name__)
def test_what_json_could_not_give_back_is_refused(value: object) -> None:
    """A value that could not be read back is refused before anything is written (D25)."""
    with pytest.raises(Refused):
        wal_add_line(JSON, "id", value, None)
    with pytest.raises(Refused):
        dead_line(JSON, dead(value))


class BadCodec:
    """This codec breaks its contract in a way that the test chooses."""

    def __init__(self, name: str, result: object) -> None:
        self.name = name
        self.result = result

    def dumps(self, value: object) -> bytes:
        if isinstance(self.result, Exception):
            raise self.result
        return self.result  # type: ignore[return-value]  # It is wrong on purpose.

    def loads(self, data: bytes) -> object:
        raise Sulk


@pytest.mark.parametrize("result", [Sulk(), MemoryError(), "text", None, 3, bytearray(b"x")])
@pytest.mark.parametrize("name", ["json", "other"])
def test_a_broken_codec_is_a_refusal(name: str, result: object) -> None:
    """If a codec raises or returns a wrong type, the call raises Refused (D25, D30)."""
    codec = BadCodec(name, result)
    with pytest.raises(Refused):
        wal_add_line(codec, "id", None, None)
    with pytest.raises(Refused):
        dead_line(codec, dead())


@pytest.mark.parametrize("result", [b"a\nb", b"=json=", b'{\n"a": 1}'])
def test_a_json_codec_must_give_one_line_of_json(result: bytes) -> None:
    """JSON is written unescaped, so it must not contain a newline (W1)."""
    with pytest.raises(Refused):
        wal_add_line(BadCodec("json", result), "id", None, None)


def test_a_codec_that_cannot_read_gives_the_bytes() -> None:
    """An exception of a user's codec never escapes from a listing (D30)."""
    line = wal_add_line(JSON, "id", {"a": 1}, None)
    record = parse_wal(line[9:-1])
    assert isinstance(record, WalAdd)
    assert decode_payload(BadCodec("json", b""), record.payload) == Undecodable("json", b'{"a":1}')
    found = parse_dead(BadCodec("json", b""), dead_line(JSON, dead({"a": 1}))[9:-1])
    assert found is not None and found.context == Undecodable("json", b'{"a":1}')


@pytest.mark.parametrize("name", ["", "a=b", "a b", "é", "a\n", "x" * 65, None, 3])
def test_a_codec_name_must_fit_into_the_files(name: object) -> None:
    """A codec whose name cannot be stored in a record raises ConfigError (D30)."""
    with pytest.raises(ConfigError):
        check_codec(BadCodec(name, b""))  # type: ignore[arg-type]  # It is wrong on purpose.
    with pytest.raises(ConfigError):
        check_codec(name)  # type: ignore[arg-type]  # It is wrong on purpose.


# --- Dead tasks ----------------------------------------------------------------------------------


@pytest.mark.parametrize("codec", CODECS)
@given(ids, values, texts, texts, texts, st.integers(0, 10**30), times)
def test_a_dead_task_survives_a_round_trip(
    codec: Codec,
    task_id: str,
    context: object,
    name: str,
    error: str,
    message: str,
    attempts: int,
    enqueued_at: float | None,
) -> None:
    """Every field survives a round trip, and `record_id` finds the id without parsing.

    See requirements D25 and D30.
    """
    written = dead(context, task_id=task_id, attempts=attempts, enqueued_at=enqueued_at)
    body = dead_line(codec, written)[9:-1]
    assert b"\n" not in body
    assert record_id(body) == id_text(task_id)
    assert parse_dead(codec, body) == written
    named = dead(task_class=name, error_class=error, error_message=message)
    assert parse_dead(codec, dead_line(codec, named)[9:-1]) is not None  # Any text is accepted.


@given(values, texts)
def test_a_context_that_looks_like_fields_is_not_parsed_as_fields(
    context: object, message: str
) -> None:
    """The parser finds the context by its position, whatever the other fields contain (D30)."""
    message += ',"context":1,"codec":"x"}'
    written = dead({'","context":': context, ',"context":': message}, error_class=message)
    assert parse_dead(JSON, dead_line(JSON, written)[9:-1]) == written


def test_a_context_that_cannot_be_read_does_not_hide_its_record() -> None:
    """The record is returned with the raw bytes of its context (W7, D26, D30)."""
    body = dead_line(JSON, dead("x"))[9:-1].replace(b'"context":"x"', b'"context":' + b"[" * 5000)
    found = parse_dead(JSON, body)
    assert found == dead(Undecodable("json", b"[" * 5000))


def test_an_undecodable_payload_is_dead_lettered_with_its_bytes() -> None:
    """The reader gets the same bytes back (U6, D30)."""
    for kept in (Undecodable("pickle", b"\x80\x04."), Undecodable("json", b"\xff\n")):
        for codec in CODECS:
            found = parse_dead(codec, dead_line(codec, dead(kept))[9:-1])
            assert found == dead(kept)


def test_an_undecodable_payload_is_written_back_to_the_log() -> None:
    """A task of another release can therefore wait until that release runs it (D39, U12)."""
    for name in ("pickle", "json", ""):
        kept = Undecodable(name, b"\xff\n")
        record = parse_wal(wal_add_line(JSON, "a", kept, None)[9:-1])
        assert isinstance(record, WalAdd) and decode_payload(JSON, record.payload) == kept
    for name in ("a=b", "a\nb", "\xe4"):
        with pytest.raises(Refused, match="name of a codec"):
            wal_add_line(JSON, "a", Undecodable(name, b""), None)


def test_error_text_is_cut() -> None:
    """A long error message is truncated, so that it cannot make the write fail (D25)."""
    name, text = describe_error(ValueError("x" * 20_000))
    assert (name, text) == ("ValueError", "x" * ERROR_TEXT_MAX)
    found = parse_dead(JSON, dead_line(JSON, dead(error_message="y" * 20_000))[9:-1])
    assert found is not None and found.error_message == "y" * ERROR_TEXT_MAX


@pytest.mark.parametrize("error", [Sulk(), Mute(), RecursionError(), ValueError("\ud800\n\0")])
def test_an_exception_that_misbehaves_is_described(error: Exception) -> None:
    """Only a description of the exception is stored, and no exception can make the write fail.

    See requirements D25 and D30.
    """
    name, text = describe_error(error)
    assert type(error).__name__ in name
    assert parse_dead(JSON, dead_line(JSON, dead(error_class=name, error_message=text))[9:-1])


def test_a_description_stands_for_an_exception() -> None:
    """A caller may pass a dictionary, a string or None in place of an exception (D30)."""
    assert describe_error({"class": "a.B", "message": "m"}) == ("a.B", "m")
    assert describe_error({"class": Sulk(), "message": 3})[1] == "3"
    assert describe_error("text") == ("", "text")
    assert describe_error(None) == ("", "")


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"{}",
        b"[]",
        b"3",
        b'"codec"',
        b'{"task_id":"a',
        b'{"task_id":"a\\"}',
        b"\xff\xfe",
        b'{"task_id":"a"}',
        b'{"task_id":"a","codec":"x","data":3,"enqueued_at":null}',
        b"[" * 100_000,
        b'{"task_id":"a","attempts":1e999,"enqueued_at":null,"context":1}',
    ],
    ids=lambda body: repr(body[:12]),
)
def test_a_foreign_body_is_not_a_dead_task(body: bytes) -> None:
    """A line with a valid CRC that is not a dead task is parsed as None (D16, F3)."""
    assert parse_dead(JSON, body) is None
    assert seal(body)
