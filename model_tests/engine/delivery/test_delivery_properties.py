"""Test the delivery queue's pure functions for packing, names, records and reasons.

CrossHair cannot explore every path through `struct`, regular expressions or long lists, so
Hypothesis tests these functions. CrossHair confirms the arithmetic, in derived/proofs/contracts.py.
"""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from lychgate.delivery import DeliveryQueue, Result
from lychgate.delivery.format import (
    REASON_BYTES_MAX,
    U32_MAX,
    U64_MAX,
    ItemBody,
    Manifest,
    State,
    claim_body,
    encode_manifest,
    item_body,
    parse_claim,
    parse_item,
    parse_manifest,
    parse_retry,
    retry_body,
)
from lychgate.delivery.limits import Capacity, pack
from lychgate.delivery.results import cut_reason
from lychgate.delivery.segments import parse_segment_name, segment_name
from model_tests.harness.host import STORE, Host

u32 = st.integers(0, U32_MAX)
u64 = st.integers(0, U64_MAX)
positive = st.integers(1, U64_MAX)
items = st.builds(ItemBody, st.sampled_from(State), u32, u64, u64, st.binary(), st.binary())
manifests = st.builds(Manifest, u64, positive, positive, u64) | st.builds(
    Manifest, u64, st.just(0), st.just(0), u64
)


@st.composite
def damaged(draw: st.DrawFn, valid: st.SearchStrategy[bytes]) -> bytes:
    """Draw valid bytes and replace a piece, since random bytes rarely pass the first check."""
    data = draw(valid)
    start = draw(st.integers(0, len(data)))
    piece = draw(st.binary(max_size=4) | st.sampled_from([b"0", b"1", b"\n"]))
    removed = draw(st.just(len(piece)) | st.integers(0, len(data)))
    return data[:start] + piece + data[start + removed :]


@given(st.integers(1, 2**26), st.data())
def test_smaller_records_never_need_more_space(segment_bytes: int, data: st.DataObject) -> None:
    """Admission assumes the worst case, so smaller or fewer records must never need more room.

    See requirement L9.
    """
    sizes = data.draw(st.lists(st.integers(1, segment_bytes), max_size=30))
    smaller = [data.draw(st.just(size) | st.integers(0, size)) for size in sizes]
    limits = Capacity(1, 1, segment_bytes, 30)
    assert pack(limits, [size for size in smaller if size]) <= pack(limits, sizes)


@given(u64, positive)
def test_a_segment_name_survives_a_round_trip(generation: int, segment: int) -> None:
    """Parsing the name of a segment returns the numbers from which it was built (L10)."""
    assert parse_segment_name(segment_name(generation, segment)) == (generation, segment)


segment_names = st.builds(segment_name, u64, u64)


@given(
    damaged(segment_names.map(str.encode)).map(lambda name: name.decode("latin-1"))
    | segment_names.map(lambda name: name.replace("0", "\N{ARABIC-INDIC DIGIT ZERO}", 1))
    | u64.map(lambda segment: f"generation-{0:020d}-{segment_name(0, segment)}")
)
def test_a_segment_has_only_one_name(name: str) -> None:
    """The queue never mistakes a file with a similar name for one of its segments (L10)."""
    place = parse_segment_name(name)
    assert place is None or segment_name(*place) == name


@given(items)
def test_an_item_survives_a_round_trip(item: ItemBody) -> None:
    """Encoding and parsing an item preserves the boundary between its reason and its payload.

    See requirements L2 and L7.
    """
    assert parse_item(item_body(item)) == item


@given(u32, u64, u64)
def test_a_claim_survives_a_round_trip(attempt: int, until_ms: int, length_ms: int) -> None:
    """Encoding and parsing a claim preserves its fields (L5)."""
    assert parse_claim(claim_body(attempt, until_ms, length_ms)) == (attempt, until_ms, length_ms)


@given(u64, u64)
def test_a_retry_survives_a_round_trip(until_ms: int, length_ms: int) -> None:
    """Encoding and parsing a retry preserves its fields (L5)."""
    assert parse_retry(retry_body(until_ms, length_ms)) == (until_ms, length_ms)


@given(st.binary() | damaged(items.map(item_body)))
def test_any_bytes_are_exactly_one_item_or_none(body: bytes) -> None:
    """The parser raises nothing, and ignores no byte (L4)."""
    item = parse_item(body)
    assert item is None or item_body(item) == body


@given(manifests)
def test_a_manifest_survives_a_round_trip(manifest: Manifest) -> None:
    """Encoding and parsing a manifest preserves its fields (L10)."""
    assert parse_manifest(encode_manifest(manifest)) == manifest


@given(st.binary() | damaged(manifests.map(encode_manifest)))
def test_any_bytes_are_exactly_one_manifest_or_a_reason(data: bytes) -> None:
    """The parser raises nothing, and ignores no byte (L10)."""
    parsed = parse_manifest(data)
    assert isinstance(parsed, str) or encode_manifest(parsed) == data


@given(st.text(), st.integers(0, 40) | st.just(REASON_BYTES_MAX), st.sampled_from([1, 1000]))
def test_a_reason_is_cut_between_characters(text: str, size: int, repeats: int) -> None:
    """The result is the longest prefix of the reason that fits (L8)."""
    reason = text * repeats
    kept = cut_reason(reason, size).decode()
    assert len(kept.encode()) <= size and reason.startswith(kept)
    assert kept == reason or len(reason[: len(kept) + 1].encode()) > size


@given(st.lists(st.tuples(st.integers(300, 1200), st.integers(0, 12)), min_size=2, max_size=4))
def test_the_segments_obey_the_limit_of_each_opening(openings: list[tuple[int, int]]) -> None:
    """Each opening has its own size of a segment, and enqueues some items (L12)."""
    host = Host(None)
    for segment_bytes, items in openings:
        with DeliveryQueue(
            STORE,
            max_payload_bytes=50,
            segment_bytes=segment_bytes,
            max_segments=100,
            fs=host.start().fs,
        ) as queue:
            for _ in range(items):
                assert queue.enqueue(bytes(50)).result is Result.OK
            assert max(map(len, host.files().values())) <= segment_bytes
