//! The commands and arguments of random sequences on hashes, lists, sets and sorted sets.
//!
//! In a template, `K` and `T` are keys, `E` an element, `I` an index or count, `F` a score, `B` a bound of scores, `L` a bound of
//! members, `D` an end of a list, `C` a condition of ZADD, and `A` an aggregate. Some collections begin just below the size at
//! which their representation changes.

use super::random::Theme;
use crate::rng::SeededRng;

pub(crate) const THEMES: &[Theme] = &[
    Theme { setup: &[HASH, HASH, "HSET K !for 511 # v#"], commands: &[HASHES], substitute },
    Theme { setup: &[LIST, LIST, "RPUSH K !for 127 #", "RPUSH K !for 200 # a b"], commands: &[LISTS], substitute },
    Theme { setup: &[SET, "SADD K 1 2 -7", "SADD K !for 512 #"], commands: &[SETS], substitute },
    Theme { setup: &[SORTED_SET, SORTED_SET, "ZADD K !for 127 # #"], commands: &[SORTED_SETS], substitute },
    Theme { setup: &["ZADD K 0 E 0 E 0 E 0 E", "ZADD K !for 200 0 #"], commands: &[EQUAL_SCORES], substitute },
    Theme {
        setup: &[HASH, LIST, SET, SORTED_SET],
        commands: &[HASHES, LISTS, SETS, SORTED_SETS, ANY_TYPE],
        substitute,
    },
    Theme { setup: &[HASH, LIST, SET, SORTED_SET], commands: &[ANY_TYPE], substitute },
];

const HASH: &str = "HSET K E E E E E I";
const LIST: &str = "RPUSH K E E E E E";
const SET: &str = "SADD K E E E E";
const SORTED_SET: &str = "ZADD K 1 E 2 E 2 E F E";

const HASHES: &[&str] = &[
    "HSET K E E",
    "HMSET K E I E E",
    "HSETNX K E E",
    "HGET K E",
    "HMGET K E E",
    "HDEL K E E",
    "HEXISTS K E",
    "HLEN K",
    "HSTRLEN K E",
    "HINCRBY K E I",
    "HINCRBYFLOAT K E F",
    "&HGETALL K",
    "%HKEYS K",
    "%HVALS K",
    "?HRANDFIELD K",
    "%HRANDFIELD K 1000 WITHVALUES",
    "%HSCAN K 0 COUNT 10000",
];

const LISTS: &[&str] = &[
    "LPUSH K E E",
    "RPUSH K E",
    "LPUSHX K E",
    "RPUSHX K E E",
    "LPOP K",
    "RPOP K",
    "LPOP K I",
    "RPOP K I",
    "LLEN K",
    "LINDEX K I",
    "LRANGE K I I",
    "LRANGE K 0 -1",
    "LSET K I E",
    "LINSERT K BEFORE E E",
    "LINSERT K AFTER E E",
    "LREM K I E",
    "LTRIM K I I",
    "LPOS K E",
    "LPOS K E RANK I COUNT I",
    "LPOS K E RANK I MAXLEN I",
    "LMOVE K K D D",
    "RPOPLPUSH K K",
    "LMPOP 2 K K D COUNT I",
    "LMPOP I K D",
    "SORT K LIMIT I 3",
];

const SETS: &[&str] = &[
    "SADD K E E",
    "SADD K I",
    "SREM K E E",
    "SCARD K",
    "SISMEMBER K E",
    "SMISMEMBER K E E",
    "%SMEMBERS K",
    "SMOVE K K E",
    "%SUNION K K",
    "%SINTER K K",
    "%SDIFF K K",
    "SUNIONSTORE K K K",
    "SINTERSTORE K K K",
    "SDIFFSTORE K K K",
    "SINTERCARD 2 K K LIMIT I",
    "SINTERCARD I K K",
    "?SRANDMEMBER K",
    "%SSCAN K 0 COUNT 10000",
    "SORT K DESC",
];

const SORTED_SETS: &[&str] = &[
    "ZADD K F E F E",
    "ZADD K C C F E",
    "ZADD K C INCR F E",
    "ZINCRBY K F E",
    "ZREM K E E",
    "ZCARD K",
    "ZSCORE K E",
    "ZMSCORE K E E",
    "ZRANK K E",
    "ZREVRANK K E",
    "ZCOUNT K B B",
    "ZRANGE K 0 -1 WITHSCORES",
    "ZRANGE K I I",
    "ZREVRANGE K I I WITHSCORES",
    "ZRANGE K B B BYSCORE REV LIMIT I I",
    "ZRANGEBYSCORE K B B LIMIT I I",
    "ZREVRANGEBYSCORE K B B WITHSCORES",
    "ZRANGESTORE K K I I REV",
    "ZRANGESTORE K K B B BYSCORE",
    "ZREMRANGEBYRANK K I I",
    "ZREMRANGEBYSCORE K B B",
    "ZPOPMIN K",
    "ZPOPMAX K I",
    "ZMPOP 2 K K MIN COUNT I",
    "ZMPOP I K MAX",
    "ZUNION 3 K K K WEIGHTS F F F AGGREGATE A WITHSCORES",
    "ZINTER 2 K K WEIGHTS F F AGGREGATE A WITHSCORES",
    "ZDIFF 2 K K WITHSCORES",
    "ZUNIONSTORE K I K K",
    "ZINTERSTORE K 2 K K WEIGHTS F F",
    "ZDIFFSTORE K 2 K K",
    "ZINTERCARD 2 K K LIMIT I",
    "%ZSCAN K 0 COUNT 10000",
];

/// Ranges of members are defined only while all scores are equal.
const EQUAL_SCORES: &[&str] = &[
    "ZADD K 0 E",
    "ZLEXCOUNT K L L",
    "ZRANGEBYLEX K L L",
    "ZREVRANGEBYLEX K L L LIMIT I I",
    "ZRANGESTORE K K L L BYLEX",
    "ZREMRANGEBYLEX K L L",
    "OBJECT ENCODING K",
];

const ANY_TYPE: &[&str] = &[
    "TYPE K",
    "EXISTS K K",
    "DEL K",
    "RENAME K K",
    "RENAMENX K K",
    "COPY K K REPLACE",
    "EXPIREAT K 9999999999",
    "EXPIRETIME K",
    "PERSIST K",
    "SET K E",
    "SET K E GET",
    "SET K E NX",
    "SETNX K E",
    "MSETNX K E",
    "GET K",
    "MGET K K",
    "GETSET K E",
    "GETDEL K",
    "GETEX K PERSIST",
    "APPEND K E",
    "STRLEN K",
    "GETRANGE K 0 1",
    "SETRANGE K 0 E",
    "INCR K",
    "INCRBYFLOAT K F",
    "GETBIT K 1",
    "SETBIT K 1 1",
    "BITCOUNT K",
    "BITPOS K 1",
    "BITOP OR K K K",
    "BITFIELD K GET u8 0",
    "BITFIELD_RO K GET u8 0",
    "LCS K K",
    "?DUMP K",
    "%SCAN 0 TYPE hash",
    "SORT K ALPHA STORE K",
    "SORT K BY * GET # GET *->a",
];

const KEYS: &[&str] = &["a", "a", "b", "b", "{a}c"];
const ELEMENTS: &[&str] = &["a", "a", "b", "b", "c", "1", "2", "-7", "01", "1.5", "\"\"", "<65*x>"];
const INDICES: &[&str] =
    &["0", "0", "1", "1", "2", "2", "3", "-1", "-1", "-2", "100", "-100", "9223372036854775807", "x"];
const SCORES: &[&str] = &["0", "1", "1", "2", "-1", "0.1", "2.5", "1e18", "inf", "-inf", "x"];
const SCORE_BOUNDS: &[&str] = &["-inf", "-inf", "+inf", "+inf", "(inf", "0", "1", "(1", "2", "(2", "50", "x"];
const MEMBER_BOUNDS: &[&str] = &["-", "-", "+", "+", "[a", "(a", "[b", "(c", "[1", "(2", "[", "a"];

fn substitute<'a>(word: &'a str, rng: &mut SeededRng) -> &'a str {
    rng.pick(match word {
        "K" | "T" => KEYS,
        "E" => ELEMENTS,
        "I" => INDICES,
        "F" => SCORES,
        "B" => SCORE_BOUNDS,
        "L" => MEMBER_BOUNDS,
        "D" => &["LEFT", "RIGHT"],
        "C" => &["NX", "XX", "GT", "LT", "CH"],
        "A" => &["SUM", "MIN", "MAX"],
        other => return other,
    })
}
