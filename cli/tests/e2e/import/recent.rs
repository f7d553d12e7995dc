//! What recent servers have under a key is copied, or makes the key unsupported.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::frame;
use e2e::scenario;
use serde_json::Value;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::files::{import, save};
use super::servers::ARGUMENTS;
use super::{TIMEOUT, await_reply, await_value, import_of, require_failure, run, target};

const FILE: &str = "../crates/protocols/rdb/fixtures/redis-8.12.rdb";
/// What DUMP of Redis 8.12.2 returns for a compressed bitmap in which bit 100 is set.
const BITMAP: &[u8] =
    b"!\r\xc3\x15\x1e\x01\x01\0\xe0\x01\0\x04:0\0\0\x01\xa0\x0e\0\x10 \x07\x01d\0\
    \x11\0\xdd\xd7)\xf1\x8c\xd3\xd2\x01";
/// Gives the replies of Redis 8.12, for which there is no package. The key `bitmap` holds its own
/// payload, the key `blessed` has a mark, and the member `guest` has a TTL.
const IMITATION: &str = "
    local name, key = ARGV[1], ARGV[2]
    if name == 'INFO' then
        local info = redis.call(unpack(ARGV))
        return (info:gsub('redis_version:[%d.]+', 'redis_version:' .. KEYS[1]))
    elseif name == 'BLESS' then
        return ARGV[3] == 'blessed' and {'NO-EVICT'} or {}
    elseif name == 'SPTTL' then
        local ttls = {}
        for index = 5, #ARGV do ttls[index - 4] = ARGV[index] == 'guest' and 60000 or -1 end
        return ttls
    end
    local replies = {TYPE = {ok = 'bitmap'}, BITPOS = 96, DUMP = redis.call('GET', key)}
    return replies[name] or {err = 'WRONGTYPE'}";

async fn read_length(input: &mut (impl AsyncBufRead + Unpin)) -> Result<usize> {
    let mut line = String::new();
    input.read_line(&mut line).await?;
    Ok(line.trim_end().get(1..).context("the connection has ended")?.parse()?)
}

/// Passes a client's commands to `server`, which runs [`IMITATION`] in place of some.
async fn relay(mut client: TcpStream, server: String, version: &'static str) -> Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let ((requests, mut to_client), (mut replies, mut to_server)) =
        (client.split(), server.split());
    let mut requests = BufReader::new(requests);
    let forward = async {
        loop {
            let mut words = Vec::new();
            for _ in 0..read_length(&mut requests).await? {
                let mut word = vec![0; read_length(&mut requests).await? + 2];
                requests.read_exact(&mut word).await?;
                words.push(word[..word.len() - 2].to_vec());
            }
            let mut words = Vec::from_iter(words.iter().map(Vec::as_slice));
            if let [b"INFO" | b"BLESS" | b"SPTTL", ..]
            | [b"TYPE" | b"BITPOS" | b"DUMP" | b"STRLEN" | b"GETRANGE", b"bitmap", ..] =
                words[..]
            {
                words.splice(..0, ["EVAL", IMITATION, "1", version].map(str::as_bytes));
            }
            to_server.write_all(&frame(&words)).await?;
        }
    };
    tokio::select! {
        result = forward => result,
        result = tokio::io::copy(&mut replies, &mut to_client) => Ok(result.map(drop)?),
    }
}

/// The command line that imports `server` as if it were this release of Redis.
async fn import_as(server: &RedisServer, version: &'static str) -> Result<Ringkv> {
    let (listener, address) = (TcpListener::bind("127.0.0.1:0").await?, server.address.clone());
    let url = format!("redis://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, address.clone(), version));
        }
    });
    Ok(Ringkv::new(["import", &url, "--source-password-file"]).arg(server.password_file()))
}

/// The keys that a check finds unsupported, in their order.
async fn unsupported(import: &Ringkv) -> Result<String> {
    let output = import.clone().args(["--check", "--json"]).output().await?;
    ensure!(output.status.code() == Some(1), "{output:?}");
    let checked: Value = serde_json::from_slice(&output.stdout)?;
    let listed = checked["listed"].as_array().context("no list")?;
    let mut keys = Vec::from_iter(listed.iter().filter_map(|item| item["key"].as_str()));
    keys.sort_unstable();
    Ok(keys.join(" "))
}

#[test]
fn a_file_of_redis_8_12_loses_no_state() -> Result<()> {
    scenario(async {
        let (cluster, directory) = (target().await?, tempfile::tempdir()?);
        let import = import(&Path::new(env!("CARGO_MANIFEST_DIR")).join(FILE));
        let expected = "array blessed idempotent members-packed members-table vectors";
        assert_eq!(unsupported(&import).await?, expected);
        let skipping = import.url(&cluster).arg("--skip-unsupported");
        let summary = skipping.arg(directory.path().join("skipped")).json().await?;
        ensure!(!summary["warnings"].to_string().contains("newer"), "{summary}");
        let mut client = cluster.client().await?;
        assert_eq!(client.call(&[b"RESTORE", b"restored", b"0", BITMAP]).await?.text(), "OK");
        client.require("BITPOS restored 1", "100").await?;
        client.require("BITCOUNT bitmap-runs", "300006").await?;
        client.require("HGET template-packed b", "x").await?;
        client.require("EXISTS blessed members-packed members-persisted", "1").await
    })
}

#[test]
fn a_running_redis_8_12_loses_no_state() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let (cluster, mut source) = (target().await?, server.client().await?);
        let members: String = (0..3_000).map(|number| format!(" {number}")).collect();
        let commands = "SET blessed 1; SADD small owner guest; SADD plain owner; SADD large guest";
        run(&mut source, &format!("{commands}{members}")).await?;
        source.call(&[b"SET", b"bitmap", BITMAP]).await?;
        let import = import_as(&server, "8.12.2").await?;
        assert_eq!(unsupported(&import).await?, "blessed large small");
        run(&mut source, "DEL blessed large small").await?;
        for (version, is_newer) in [("8.12.2", false), ("8.14.0", true)] {
            let checked = import_as(&server, version).await?.arg("--check").json().await?;
            assert_eq!(checked["warnings"].to_string().contains("is newer"), is_newer);
        }

        let importer = import.url(&cluster).arg("--follow").spawn()?;
        let mut client = cluster.client().await?;
        await_reply(&mut client, "EXISTS bitmap plain", |it| it == "2").await?;
        await_value(&cluster, "bitmap", "\0\0\0\0\0\0\0\0\0\0\0\0\x08").await?;
        run(&mut source, "SADD plain guest").await?;
        let output = tokio::time::timeout(TIMEOUT, importer.wait_with_output()).await??;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(message.contains("plain") && message.contains("TTL of a set's"), "{output:?}");
        client.require("SISMEMBER plain guest", "0").await
    })
}

#[test]
fn a_stream_keeps_its_released_entries_and_does_not_forget_idempotent_ids() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis8, &[]).await? else { return Ok(()) };
        let (cluster, mut source) = (target().await?, server.client().await?);
        let commands = "XADD jobs 1-1 a 1; XGROUP CREATE jobs g 0; \
            XREADGROUP GROUP g c STREAMS jobs >; XNACK jobs g FAIL IDS 1 1-1; \
            XADD once 1-1 a 1; XCFGSET once IDMP-DURATION 86400; XADD once IDMP p id * a 1";
        run(&mut source, commands).await?;
        assert_eq!(unsupported(&import(&save(&server).await?)).await?, "once");
        assert_eq!(unsupported(&import_of(&server)).await?, "once");
        let mut client = cluster.client().await?;
        let payload = source.call(&[b"DUMP", b"once"]).await?;
        let payload = payload.bytes().context("no payload")?;
        let refusal = client.call(&[b"RESTORE", b"once", b"0", payload]).await?.text();
        ensure!(refusal.contains("XADD IDMP"), "{refusal}");

        let import = import_of(&server).url(&cluster);
        require_failure(&import, "XADD IDMP").await?;
        // Another duration clears the IDs.
        run(&mut source, "XCFGSET once IDMP-DURATION 1").await?;
        import.arg("--overwrite").json().await?;
        client.require("XCLAIM jobs g other 86400000 1-1 JUSTID", "[1-1]").await
    })
}
