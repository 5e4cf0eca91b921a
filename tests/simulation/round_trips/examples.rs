//! An example of each command on keys or channels, and the reason why each other command has none.
//!
//! In an example, `;` divides commands, and `[..]` is repeated for each key of a command that takes many. `%` is the number of these
//! keys. A word of `$` and a name is a key of the item, which [`FILLINGS`] has filled.

/// The command that fills a key, by the letter with which its name begins. Other keys are missing.
pub(super) const FILLINGS: &[(char, &str)] = &[
    ('v', "SET $ 7"),
    ('h', "HSET $ f 1 g 2"),
    ('l', "RPUSH $ 1 2 3"),
    ('s', "SADD $ a b c"),
    ('z', "ZADD $ 1 a 2 b 3 c"),
    ('g', "GEOADD $ 13 52 a 14 53 b"),
    ('j', "JSON.SET $ . [1,true,[1,2],{}]"),
    ('p', "PFADD $ a"),
    ('x', "XADD $ 1-1 f v"),
    ('x', "XGROUP CREATE $ group 0"),
];

pub(super) const SCRIPT: &str = "return(redis.call('STRLEN',KEYS[1]))";
pub(super) const LIBRARY: &str = "#!lua name=examples\nredis.register_function{function_name='length',\
    callback=function(keys)return(redis.call('STRLEN',keys[1]))end,flags={'no-writes'}}";

/// Each is sent once for each item, in one pipeline. They are divided by commas.
const PIPELINES: &str = "
    APPEND $v a, BITCOUNT $v, BITFIELD $v INCRBY u4 0 1, BITFIELD_RO $v GET u4 0, BITOP OR $d $v $v2, BITPOS $v 1, DECR $v,
    DECRBY $v 2, DELEX $v IFEQ 7, DELIFEQ $v 7, DIGEST $v, GET $v, GET $d, GETBIT $v 1, GETDEL $v, GETEX $v EX 99,
    GETRANGE $v 0 1, GETSET $v a, INCR $v, INCRBY $v 2, INCRBYFLOAT $v 0.5, INCREX $v, LCS $v $v2, MGET $v $v2, MSET $d 1 $d2 2,
    MSETEX 2 $d 1 $d2 2 EX 99, MSETNX $d 1 $d2 2, PSETEX $d 99000 a, SET $d a, SET $d a NX, SETBIT $v 1 1, SETEX $d 99 a,
    SETNX $d a, SETRANGE $v 1 a, STRLEN $v, SUBSTR $v 0 1,

    COPY $v $d, DEL $v, DEL $v $v2, DUMP $v, EXISTS $v $v2, EXPIRE $v 99, EXPIREAT $v 9000000000, EXPIRETIME $v,
    MEMORY USAGE $v, MOVE $v 1, OBJECT ENCODING $v, OBJECT FREQ $d, OBJECT IDLETIME $d, OBJECT REFCOUNT $d, PERSIST $v,
    PEXPIRE $v 99000, PEXPIREAT $v 9000000000000, PEXPIRETIME $v, PTTL $v, RENAME $v $d, RENAMENX $v $d, RESTORE $d 0 PAYLOAD,
    SORT $l, SORT $l STORE $d, SORT_RO $l, TOUCH $v, TTL $v, TYPE $v, UNLINK $v,

    HDEL $h f, HEXISTS $h f, HEXPIRE $h 99 FIELDS 1 f, HEXPIREAT $h 9000000000 FIELDS 1 f, HEXPIRETIME $h FIELDS 1 f,
    HGET $h f, HGETALL $h, HGETDEL $h FIELDS 1 f, HGETEX $h EX 99 FIELDS 1 f, HINCRBY $h f 1, HINCRBYFLOAT $h f 0.5, HKEYS $h,
    HLEN $h, HMGET $h f g, HMSET $h f 2, HPERSIST $h FIELDS 1 f, HPEXPIRE $h 99000 FIELDS 1 f,
    HPEXPIREAT $h 9000000000000 FIELDS 1 f, HPEXPIRETIME $h FIELDS 1 f, HPTTL $h FIELDS 1 f, HRANDFIELD $h, HSCAN $h 0,
    HSET $h f 2, HSETEX $h EX 99 FIELDS 1 f 2, HSETNX $h e 2, HSTRLEN $h f, HTTL $h FIELDS 1 f, HVALS $h,

    LINDEX $l 0,
    LINSERT $l BEFORE 2 a, LLEN $l, LMOVE $l $d LEFT RIGHT, LMPOP 2 $d $l LEFT, LPOP $l, LPOS $l 2, LPUSH $l a, LPUSHX $l a,
    LRANGE $l 0 -1, LREM $l 1 2, LSET $l 0 a, LTRIM $l 0 1, RPOP $l, RPOPLPUSH $l $d, RPUSH $l a, RPUSHX $l a,

    SADD $s d, SCARD $s, SDIFF $s $s2, SDIFFSTORE $d $s $d2, SINTER $s $s2, SINTERCARD 2 $s $s2, SINTERSTORE $d $s $s2,
    SISMEMBER $s a, SMEMBERS $s, SMISMEMBER $s a, SMOVE $s $d a, SPOP $s, SRANDMEMBER $s, SREM $s a, SSCAN $s 0,
    SUNION $s $s2, SUNIONSTORE $d $s $s2,

    ZADD $z 4 d, ZCARD $z, ZCOUNT $z 0 2, ZDIFF 2 $z $z2,
    ZDIFFSTORE $d 2 $z $d2, ZINCRBY $z 1 a, ZINTER 2 $z $z2, ZINTERCARD 2 $z $z2, ZINTERSTORE $d 2 $z $z2, ZLEXCOUNT $z - +,
    ZMPOP 1 $z MIN, ZMSCORE $z a, ZPOPMAX $z, ZPOPMIN $z, ZRANDMEMBER $z, ZRANGE $z 0 1, ZRANGEBYLEX $z - +,
    ZRANGEBYSCORE $z 0 2, ZRANGESTORE $d $z 0 1, ZRANK $z a, ZREM $z a, ZREMRANGEBYLEX $z - +, ZREMRANGEBYRANK $z 0 0,
    ZREMRANGEBYSCORE $z 0 1, ZREVRANGE $z 0 1, ZREVRANGEBYLEX $z + -, ZREVRANGEBYSCORE $z 2 0, ZREVRANK $z a, ZSCAN $z 0,
    ZSCORE $z a, ZUNION 2 $z $z2, ZUNIONSTORE $d 2 $z $z2,

    GEOADD $g 15 54 c, GEODIST $g a b, GEOHASH $g a, GEOPOS $g a, GEORADIUS $g 13 52 9 km, GEORADIUS_RO $g 13 52 9 km,
    GEORADIUSBYMEMBER $g a 9 km, GEORADIUSBYMEMBER_RO $g a 9 km, GEOSEARCH $g FROMMEMBER a BYRADIUS 9 km,
    GEOSEARCHSTORE $d $g FROMMEMBER a BYRADIUS 9 km, PFADD $p b, PFCOUNT $p, PFMERGE $d $p,

    XACK $x group 1-1, XACKDEL $x group IDS 1 1-1, XADD $x * f v, XAUTOCLAIM $x group me 0 0, XCLAIM $x group me 0 1-1,
    XDEL $x 1-1, XDELEX $x IDS 1 1-1, XGROUP CREATE $x other 0, XGROUP CREATECONSUMER $x group me,
    XGROUP DELCONSUMER $x group me, XGROUP DESTROY $x group, XGROUP SETID $x group 1-1, XINFO CONSUMERS $x group,
    XINFO GROUPS $x, XINFO STREAM $x, XLEN $x, XPENDING $x group, XRANGE $x - +, XREAD STREAMS $x 0,
    XREADGROUP GROUP group me STREAMS $x >, XNACK $x group FAIL IDS 1 1-1,
    XREVRANGE $x + -, XSETID $x 2-2, XTRIM $x MAXLEN 0,

    FT.AGGREGATE examples * GROUPBY 0 REDUCE COUNT 0, FT.SEARCH examples word, FT.SEARCH examples * LIMIT 300 10,
    FT.TAGVALS examples tag, FT.HYBRID examples SEARCH word VSIM @vector abcd,

    JSON.ARRAPPEND $j . 1, JSON.ARRINDEX $j . 1, JSON.ARRINSERT $j . 0 1, JSON.ARRLEN $j, JSON.ARRPOP $j, JSON.ARRTRIM $j . 0 1,
    JSON.CLEAR $j, JSON.DEBUG MEMORY $j, JSON.DEL $j, JSON.FORGET $j .*, JSON.GET $j, JSON.MERGE $j . 1, JSON.MGET $j $j2 .,
    JSON.MSET $d . 1 $d2 . 2, JSON.NUMINCRBY $j .* 1, JSON.NUMMULTBY $j .* 2, JSON.OBJKEYS $j .[3], JSON.OBJLEN $j .[3],
    JSON.RESP $j, JSON.SET $d . 1, JSON.SET $d . \"a\"; JSON.STRAPPEND $d \"b\"; JSON.STRLEN $d, JSON.TOGGLE $j .*, JSON.TYPE $j,

    BLMOVE $l $d LEFT RIGHT 0, BLMPOP 0 1 $l LEFT, BLPOP $l 0, BRPOP $d $l 0, BRPOPLPUSH $l $d 0, BZMPOP 0 1 $z MIN,
    BZPOPMAX $z 0, BZPOPMIN $z 0, XREAD BLOCK 0 STREAMS $x 0, XREAD STREAMS $x $x2 0 0, XREAD STREAMS $x $x2 9 9,
    XREADGROUP GROUP group me BLOCK 0 STREAMS $x >, XREADGROUP GROUP group me STREAMS $x $x2 > >,
    XADD $x * f v; XREAD BLOCK 0 STREAMS $x 1-1,

    EVAL SCRIPT 1 $v, EVAL_RO SCRIPT 1 $v, EVALSHA DIGEST 1 $v, EVALSHA_RO DIGEST 1 $v, FCALL length 1 $v,
    FCALL_RO length 1 $v, MULTI; INCR $v; INCR $v2; EXEC, MULTI; INCR $v; DISCARD, WATCH $v, UNWATCH,

    PUBLISH news a, SPUBLISH news a, PSUBSCRIBE $d, PUNSUBSCRIBE $d, SUBSCRIBE $d, UNSUBSCRIBE $d, SSUBSCRIBE $d,
    SUNSUBSCRIBE $d, PUBSUB NUMSUB $d, PUBSUB SHARDNUMSUB $d,

    ECHO a, PING, SELECT 0, TIME, HSET $h f 2; EXPIRE $h 99; HGETALL $h, LPUSH $d a; PEXPIRE $d 99000, SET $d a; GET $d,
    GET $v; SET $v a, INCR $v; MGET $v $v2, MSET $d 1 $d2 2; GET $d";

/// Each is one command with a key for each item.
const MANY_KEYS: &str = "
    BITOP OR $d [$v], BLMPOP 0.001 % [$d] LEFT, BLPOP [$d] 0.001, BRPOP [$d] $l 0, BZPOPMAX [$d] $z 0, BZPOPMIN [$d] $z 0,
    BZMPOP 0 % [$z] MIN, DEL [$v], EVAL SCRIPT % [$v], EXISTS [$v], JSON.MGET [$j] ., JSON.MSET [$d . 1],
    LMPOP % [$d] LEFT, MGET [$v], MGET [$d], MSET [$d 1],
    MSETEX % [$d 1] EX 99, MSETNX [$d 1], PFCOUNT [$p], PFMERGE $d [$p], PUBSUB NUMSUB [$d], SDIFF [$s], SDIFFSTORE $d [$s],
    SINTER [$s], SINTERCARD % [$s], SINTERSTORE $d [$s], SUNION [$s], SUNIONSTORE $d [$s], TOUCH [$v], UNLINK [$v],
    WATCH [$v], XREAD STREAMS [$x] [0], XREAD BLOCK 1 STREAMS [$x] [$], XREADGROUP GROUP group me STREAMS [$x] [>],
    XREADGROUP GROUP group me BLOCK 0 STREAMS [$x] [>], ZDIFF % [$z], ZDIFFSTORE $d % [$z], ZINTER % [$z], ZINTERCARD % [$z],
    ZINTERSTORE $d % [$z], ZMPOP % [$d] MIN, ZUNION % [$z], ZUNIONSTORE $d % [$z], SUBSCRIBE [$d], PSUBSCRIBE [$d],
    SSUBSCRIBE [$d]";

/// A command of each kind that takes its own way through a batch. All use the same list or string of their item.
pub(super) const KINDS: &[&str] = &[
    "GET $v",
    "MGET $v $v2",
    "LLEN $l",
    "SET $v 1",
    "MSET $v 1 $v2 2",
    "DEL $v",
    "INCR $v",
    "LTRIM $l 0 9",
    "RPUSH $l a",
    "BLPOP $l 0",
    "COPY $l $d",
    "MULTI; INCR $v; RPUSH $l a; EXEC",
    "EVAL SCRIPT 1 $v",
    "PUBLISH news a",
    "MULTI; RPUSH $l a; PUBLISH news a; EXEC",
    "EVAL redis.call('RPUSH',KEYS[1],1)return(redis.call('PUBLISH','news',1)) 1 $l",
];

/// The commands without an example, and why they need none.
pub(super) const EXCEPTED: &[(&str, &str)] = &[
    (
        "acl auth config function script|flush script|kill",
        "administration: a change reaches all nodes before the next command",
    ),
    ("bgrewriteaof bgsave capture lastsave replconf save shutdown sync", "administration of disks and backups"),
    ("cluster command info latency memory|stats module monitor ready role slowlog", "reports on nodes, for operators"),
    ("client hello quit quorum readonly readwrite reset", "the setup of a connection, which is sent once"),
    ("script|exists script|load script|show", "the setup of an application, which is sent once for each script"),
    ("dbsize flushall flushdb keys randomkey scan", "about all keys of the cluster, and none that it names"),
    ("pubsub|channels pubsub|numpat pubsub|shardchannels", "about all channels of the cluster, and none that it names"),
    (
        "ft._list ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.create ft.dropindex ft.info",
        "the setup of an application, which is sent once for each index",
    ),
    ("ft.cursor", "the reply to one read says whether another follows"),
    ("wait waitaof", "its purpose is that the commands behind it wait for the replicas"),
];

/// The examples for pipelines, and those with many keys.
pub(super) fn examples() -> impl Iterator<Item = &'static str> {
    split(PIPELINES).chain(split(MANY_KEYS))
}

fn split(list: &'static str) -> impl Iterator<Item = &'static str> {
    list.split(',').map(str::trim)
}
