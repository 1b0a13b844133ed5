"""Name a request to a server by its commands, as in `MULTI ZADD EXEC`.

Users paste findings into public bug reports, and a request may contain a password. So a name
consists only of words from our own list, and a login gets no name at all.
"""

from __future__ import annotations

import re

_SQL = "BEGIN COMMIT ROLLBACK SAVEPOINT SELECT INSERT UPDATE DELETE CREATE CALL LISTEN NOTIFY"
_REDIS = """
    MULTI EXEC WATCH UNWATCH EVAL EVALSHA FCALL PUBLISH GET MGET SET SETEX DEL EXISTS EXPIRE
    HGET HMGET HGETALL HSET HDEL HINCRBY SADD SREM SMEMBERS
    LPUSH RPUSH LPOP RPOP BLPOP BRPOP LMOVE BLMOVE RPOPLPUSH BRPOPLPUSH LREM LLEN LRANGE
    ZADD ZREM ZSCORE ZPOPMIN ZRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZREMRANGEBYSCORE
    XADD XACK XDEL XREADGROUP XCLAIM XAUTOCLAIM
"""
_COMMANDS_MAX = 4

_LOGIN = re.compile(r"\Ap\0|(?i:\bauth\b|password|\bidentified\b)")
"""PostgreSQL's password message, and the words that go with a password in Redis and in SQL."""
_QUERY_HEADER = re.compile(r"\AQ\0...", re.DOTALL)
"""PostgreSQL puts a length before a simple query, and its last byte may look like a letter."""


def commands_in(request: bytes) -> str:
    """Return the SQL and Redis commands of a request, each once, or "" if it shows none."""
    text = request.decode("latin-1")
    if _LOGIN.search(text):
        return ""

    is_redis = text.startswith("*")
    known = _REDIS.split() if is_redis else [*_SQL.split(), "FOR UPDATE"]
    words = re.findall(r"FOR UPDATE|[^\0- ;(]+", _QUERY_HEADER.sub("", text).upper())
    commands = [word for word in dict.fromkeys(words) if word in known]
    if len(commands) > _COMMANDS_MAX:
        commands[_COMMANDS_MAX - 1 : -1] = ["…"]
    return " ".join(commands)
