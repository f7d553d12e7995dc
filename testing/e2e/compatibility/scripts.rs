//! Shell. Differential test: sends the same random Lua scripts to ringkv and to Debian's
//! redis-server, and requires byte-identical replies and resulting values.

mod generate;

use anyhow::{Context, ensure};
use e2e::random::Random;
use e2e::resp::{Client, Reply, frame};

use crate::Target;
use crate::differential::{COMMANDS, Redis, number};

/// A script counts as this many of `--commands`. It runs between two other scripts, and across
/// shards, each of them waits for several fsyncs.
const COMMANDS_PER_SCRIPT: u64 = 10;
/// A string, a hash, and two keys that are missing at first. A random script does not declare the
/// last one.
const KEYS: [&str; 4] = ["string", "hash", "missing", "missing2"];
/// Maximum number of differences reported.
const MAX_DIFFERENCES: usize = 10;

/// Returns the keys' values. Also resets cjson's settings, which Redis keeps between scripts.
const INSPECT: &str = "cjson.encode_sparse_array(false, 2, 10) cjson.encode_number_precision(14) \
    cjson.encode_max_depth(1000) cjson.decode_max_depth(1000) cjson.encode_keep_buffer(true) \
    cjson.encode_invalid_numbers(false) cjson.decode_invalid_numbers(true) \
    local found = {} for n, key in ipairs(KEYS) do \
    found[n] = redis.call(redis.call('TYPE', key).ok == 'hash' and 'HGETALL' or 'GET', key) end \
    return found";
const PREPARE: &str = "redis.call('DEL', unpack(KEYS)) redis.call('SET', KEYS[1], 10) \
    redis.call('HSET', KEYS[2], 'a', 1, 'b', 'two')";

fn eval(script: &str, keys: &[String]) -> Vec<u8> {
    let n_keys = keys.len().to_string();
    let keys: Vec<_> = keys.iter().map(String::as_bytes).collect();
    let start = [b"EVAL", script.as_bytes(), n_keys.as_bytes()];
    frame(&[&start[..], &keys, &[b"7", b"\xff\0x", b"1.5"]].concat())
}

/// Renders replies for comparison. Errors are decoded lossily, because ringkv replaces invalid
/// UTF-8 in them.
fn comparable(replies: &[(Reply, Vec<u8>)]) -> String {
    fn has_error(reply: &Reply) -> bool {
        matches!(reply, Reply::Error(_)) || reply.items().iter().any(has_error)
    }
    let text = |(reply, bytes): &(Reply, Vec<u8>)| match has_error(reply) {
        true => String::from_utf8_lossy(bytes).escape_debug().to_string(),
        false => bytes.escape_ascii().to_string(),
    };
    replies.iter().map(text).collect()
}

async fn compare(ours: &str, key_prefix: &str) -> anyhow::Result<()> {
    let keys = KEYS.map(|key| format!("{key_prefix}{key}"));
    let Some(redis) = Redis::start().await? else { return Ok(()) };
    let mut random = Random::new(redis.seed);
    let (mut ours, mut theirs) = (Client::connect(ours).await?, redis.server.client().await?);
    let mut differences = Vec::new();
    for protocol in ["2", "3"] {
        for client in [&mut ours, &mut theirs] {
            client.words(&format!("HELLO {protocol}")).await?;
        }
        for _ in 0..number("RINGKV_COMPATIBILITY_COMMANDS", COMMANDS as u64)? / COMMANDS_PER_SCRIPT
        {
            let script = generate::script(&mut random);
            let mut commands = vec![eval(&script, &keys[..3])];
            if random.once_in(4) {
                commands = vec![frame(&[b"MULTI"]), eval(&script, &keys[..3]), frame(&[b"EXEC"])];
            }
            let commands =
                [vec![eval(PREPARE, &keys)], commands, vec![eval(INSPECT, &keys)]].concat();
            let replies = tokio::try_join!(ours.exchange(&commands), theirs.exchange(&commands));
            let (found, expected) = replies.with_context(|| script.clone())?;
            let (found, expected) = (comparable(&found), comparable(&expected));
            if found != expected && differences.len() < MAX_DIFFERENCES {
                differences.push(format!(
                    "RESP{protocol}:\n{script}\n  ringkv: {found}\n  redis:  {expected}"
                ));
            }
        }
    }
    let seed = redis.seed;
    ensure!(
        differences.is_empty(),
        "replies differ with seed {seed}:\n\n{}",
        differences.join("\n\n")
    );
    Ok(())
}

#[test]
fn random_scripts_through_the_router() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| compare(address, "").await)
}

#[test]
fn random_scripts_to_a_single_shard() -> anyhow::Result<()> {
    Target::Shard.run(async |address| compare(address, "{t}").await)
}

#[test]
fn scripts_in_a_colocated_database() -> anyhow::Result<()> {
    Target::Colocated.run(async |address| compare(address, "").await)
}
