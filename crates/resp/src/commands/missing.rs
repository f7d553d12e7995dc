//! Pure. The Redis 7.0 commands that ringkv does not support, grouped by feature.

/// Each feature, and the names of its commands separated by spaces.
pub(super) const MISSING: &[(&str, &str)] = &[
    (
        "lists",
        "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush \
         lpushx lrange lrem lset ltrim rpop rpoplpush rpush rpushx",
    ),
    (
        "sets",
        "sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers \
         smismember smove spop srandmember srem sscan sunion sunionstore",
    ),
    (
        "sorted sets",
        "bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard \
         zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex \
         zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore \
         zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore",
    ),
    (
        "streams",
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup \
         xrevrange xsetid xtrim",
    ),
    (
        "pub/sub",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe \
         unsubscribe",
    ),
    (
        "geospatial indexes",
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
         georadiusbymember_ro geosearch geosearchstore",
    ),
    ("HyperLogLog", "pfadd pfcount pfdebug pfmerge pfselftest"),
    ("functions", "fcall fcall_ro function"),
    ("sorting", "sort sort_ro"),
    ("random hash fields", "hrandfield"),
    ("swapping databases", "swapdb"),
    ("the Redis Cluster protocol", "asking cluster restore-asking"),
    ("key migration by clients", "migrate"),
    ("the Redis replication protocol", "failover psync replconf replicaof slaveof sync"),
    ("RDB and AOF files", "bgrewriteaof bgsave lastsave save"),
    ("shutdown by clients", "shutdown"),
    ("diagnostic commands", "debug latency lolwut monitor"),
];

/// Returns the feature, such as `lists`, that an unsupported Redis 7.0 command belongs to. Returns
/// `None` for supported commands and for names unknown to Redis. Ignores ASCII case.
pub fn missing_feature(name: &[u8]) -> Option<&'static str> {
    let is_named = |command: &str| command.as_bytes().eq_ignore_ascii_case(name);
    let found = MISSING.iter().find(|(_, commands)| commands.split(' ').any(is_named));
    found.map(|(feature, _)| *feature)
}
