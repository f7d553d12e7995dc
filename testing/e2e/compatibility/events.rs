//! Shell. Sends random writes to ringkv and to redis-server, and compares their keyspace events.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use e2e::resp::{Client, Reply};
use judge::random::Random;

use crate::Target;
use crate::differential::Redis;

const STEPS: usize = 2_500;
/// `@` stands for one of a few keys, and `#` for a small number. Commands are separated by `;`,
/// and those of one step by `&`.
const COMMANDS: &str = "\
    SET s@ #; SET s@ # EX 9999; SET s@ # KEEPTTL; SET s@ # NX; SET s@ # XX GET; SETNX s@ #; \
    SETEX s@ 9999 #; GETSET s@ #; GETDEL s@; GETEX s@ EX 9999; GETEX s@ PERSIST; MSET s@ # s@ #; \
    MSETNX s@ # s@ #; APPEND s@ #; SETRANGE s@ # #; INCR s@; DECRBY s@ #; INCRBYFLOAT s@ #; \
    BITOP OR s@ s@ s@; DEL s@ l@ h@ z@; UNLINK m@ x@; EXPIRE s@ 9999; PEXPIREAT l@ 1; PERSIST s@; \
    RENAME s@ s@; RENAMENX l@ l@; COPY z@ z@ REPLACE; MOVE h@ 1; PFADD p@ #; PFMERGE p@ p@; \
    LPUSH l@ # #; RPUSH l@ # # #; RPUSHX l@ #; LPOP l@; RPOP l@ #; LMPOP 2 l@ l@ LEFT; \
    LMPOP 1 l@ RIGHT; LINSERT l@ AFTER # #; LSET l@ 0 #; LREM l@ 0 #; LTRIM l@ # -1; \
    LMOVE l@ l@ LEFT RIGHT; RPOPLPUSH l@ l@; SORT l@ STORE l@; RPUSH l1 # & BLPOP l0 l1 0; \
    SADD m@ # #; SREM m@ #; SPOP m@ 9; SMOVE m@ m@ #; SINTERSTORE m@ m@ m@; SUNIONSTORE m@ m@ m@; \
    SDIFFSTORE m@ m@ m@; HSET h@ # #; HSETNX h@ # #; HMSET h@ # #; HDEL h@ # #; HINCRBY h@ # #; \
    HINCRBYFLOAT h@ # #; ZADD z@ # #; ZADD z@ GT # # # #; ZADD z@ INCR 1# #; ZINCRBY z@ 1# #; \
    ZREM z@ #; ZPOPMIN z@; ZPOPMAX z@ #; ZMPOP 2 z@ z@ MIN; ZREMRANGEBYSCORE z@ 0 #; \
    ZREMRANGEBYRANK z@ # -1; ZUNIONSTORE z@ 2 z@ z@; ZINTERSTORE z@ 2 z@ z@; \
    ZDIFFSTORE z@ 2 z@ z@; ZRANGESTORE z@ z@ 0 #; GEOADD g@ # # #; \
    GEOSEARCHSTORE g@ g@ FROMLONLAT # # BYRADIUS 200 km; GEORADIUS g@ # # 200 km STORE g@; \
    XADD x@ * f #; XADD x@ MAXLEN # * f #; XTRIM x@ MAXLEN #; XGROUP CREATE x@ # 0 MKSTREAM; \
    XGROUP SETID x@ # 0; XGROUP DESTROY x@ #; XGROUP CREATECONSUMER x@ # #; \
    XGROUP DELCONSUMER x@ # #; XADD x0 * f # & XREADGROUP GROUP # # STREAMS x0 0; \
    MULTI & INCR s@ & LPUSH l@ # & DEL z@ & EXEC; \
    EVAL redis.call('set',KEYS[1],1);redis.call('del',KEYS[1],'l1') 1 s@";

/// The events on each key's channel, in order. Those of different keys may overtake each other.
type Events = BTreeMap<String, Vec<String>>;

struct Server {
    writer: Client,
    subscriber: Client,
}

impl Server {
    async fn connect(address: &str) -> anyhow::Result<Self> {
        let mut writer = Client::connect(address).await?;
        let mut subscriber = Client::connect(address).await?;
        writer.require("CONFIG SET notify-keyspace-events KA", "OK").await?;
        subscriber.words("PSUBSCRIBE __keyspace@*").await?;
        Ok(Self { writer, subscriber })
    }

    async fn run(&mut self, step: &str) -> anyhow::Result<()> {
        for command in step.split(" & ") {
            self.writer.words(command).await?;
        }
        Ok(())
    }

    /// Reads `n_events` events, and then all that precede the reply to a PING.
    async fn events(&mut self, n_events: usize) -> anyhow::Result<Events> {
        let mut events = Events::new();
        let mut add = |reply: &Reply| {
            let [_, _, channel, name] = reply.items() else { return false };
            events.entry(channel.text()).or_default().push(name.text());
            true
        };
        for _ in 0..n_events {
            add(&self.subscriber.read_reply().await?);
        }
        let mut reply = self.subscriber.call(&[b"PING"]).await?;
        while add(&reply) {
            reply = self.subscriber.read_reply().await?;
        }
        Ok(events)
    }
}

#[test]
fn random_writes_cause_the_events_of_redis() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| {
        let Some(redis) = Redis::start().await? else { return Ok(()) };
        let mut theirs = Server::connect(&redis.server.address).await?;
        let mut ours = Server::connect(address).await?;
        let mut random = Random::new(redis.seed);
        let templates = Vec::from_iter(COMMANDS.split("; "));
        for _ in 0..STEPS {
            let template = *random.one_of(&templates);
            let fill = |symbol| match symbol {
                '@' | '#' => char::from(b'0' + random.below(3) as u8),
                other => other,
            };
            let step: String = template.chars().map(fill).collect();
            theirs.run(&step).await?;
            ours.run(&step).await?;
            let expected = theirs.events(0).await?;
            let found = ours.events(expected.values().map(Vec::len).sum()).await;
            let found = found.with_context(|| format!("{step}: waiting for {expected:?}"))?;
            ensure!(found == expected, "{step}: ringkv sent {found:?}, Redis {expected:?}");
        }
        Ok(())
    })
}
