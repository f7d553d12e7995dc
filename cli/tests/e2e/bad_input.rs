//! Invalid input gets an actionable error, leaves the connection usable if the protocol allows it,
//! and crashes no process.

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, Options};
use e2e::http;
use e2e::resp::Client;
use e2e::scenario;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
/// The documented size limits of values and keys.
const MAX_VALUE_BYTES: usize = 16 * MIB;
const MAX_KEY_BYTES: usize = 65_519;

#[test]
fn bad_input_gets_clear_errors_and_crashes_nothing() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster =
            LocalCluster::start(Options::shards(2).apart().max_value_bytes(MAX_VALUE_BYTES))
                .await?;
        let processes = cluster.processes()?;
        for address in [&cluster.resp, &cluster.first_shard().await?] {
            sizes(address).await.with_context(|| format!("sizes at {address}"))?;
        }
        http_requests(&cluster.http).await?;
        ensure!(cluster.processes()? == processes, "a process exited");
        cluster.stop().await
    })
}

/// The largest key and value are accepted, one more byte is rejected, and the connection survives.
async fn sizes(address: &str) -> anyhow::Result<()> {
    let mut client = Client::connect(address).await?;
    let longest = vec![b'k'; MAX_KEY_BYTES];
    if is_owned(&mut client, &longest).await? {
        ensure!(client.call(&[b"SET", &longest, b"v"]).await?.text() == "OK");
        ensure!(client.call(&[b"GET", &longest]).await?.text() == "v");
        ensure!(client.call(&[b"DEL", &longest]).await?.text() == "1");
    }
    for length in [MAX_KEY_BYTES + 1, 64 * KIB + 1, MIB] {
        let reply = client.call(&[b"SET", &vec![b'k'; length], b"v"]).await?.text();
        ensure!(reply.starts_with("-ERR") && reply.contains("65519"), "{length}: {reply}");
    }
    let key = owned_key(&mut client).await?;
    let largest = vec![b'v'; MAX_VALUE_BYTES];
    ensure!(client.call(&[b"SET", &key, &largest]).await?.text() == "OK");
    ensure!(client.call(&[b"STRLEN", &key]).await?.text() == MAX_VALUE_BYTES.to_string());
    let reply = client.call(&[b"SET", &key, &vec![b'v'; MAX_VALUE_BYTES + 1]]).await?.text();
    ensure!(reply.starts_with("-ERR") && reply.contains("16777216"), "value: {reply}");
    let reply = client.call(&[b"APPEND", &key, b"v"]).await?.text();
    ensure!(reply.starts_with("-ERR"), "APPEND past the limit: {reply}");
    let reply = client.call(&[b"SETRANGE", &key, b"536870911", b"v"]).await?.text();
    ensure!(reply.starts_with("-ERR"), "SETRANGE past the limit: {reply}");
    ensure!(client.call(&[b"STRLEN", &key]).await?.text() == MAX_VALUE_BYTES.to_string());
    ensure!(client.call(&[b"DEL", &key]).await?.text() == "1");
    for wrong in ["NOSUCHCOMMAND", "GET", "SET KEY b EX 0", "SET KEY b NX XX", "EXPIRE KEY soon"] {
        let reply = client.words(&wrong.replace("KEY", std::str::from_utf8(&key)?)).await?;
        ensure!(reply.starts_with("-ERR"), "{wrong}: {reply}");
    }
    ensure!(client.words("PING").await? == "PONG");
    Ok(())
}

/// Whether `key` is served on this connection. A single shard owns only part of the keyspace.
async fn is_owned(client: &mut Client, key: &[u8]) -> anyhow::Result<bool> {
    Ok(!client.call(&[b"EXISTS", key]).await?.text().starts_with("-MOVED"))
}

async fn owned_key(client: &mut Client) -> anyhow::Result<Vec<u8>> {
    for number in 0..1_000 {
        let key = format!("limit:{number}").into_bytes();
        if is_owned(client, &key).await? {
            return Ok(key);
        }
    }
    anyhow::bail!("the shard owns none of 1,000 keys")
}

/// Method, path, body, expected status, and text that the error response must contain.
type HttpCase = (&'static str, &'static str, &'static str, u16, &'static str);

async fn http_requests(address: &str) -> anyhow::Result<()> {
    let cases: [HttpCase; 11] = [
        ("POST", "/remove-server", "{", 400, "JSON"),
        ("POST", "/remove-server", "[1, 2]", 400, ""),
        ("POST", "/remove-server", r#"{"name": 5}"#, 400, "name"),
        ("POST", "/remove-server", r#"{"nmae": "kv-1"}"#, 400, "nmae"),
        ("POST", "/remove-server", r#"{"name": "kv-77"}"#, 404, "kv-77"),
        ("POST", "/remove-server", r#"{"count": 2}"#, 409, "last"),
        ("POST", "/add-server", "not json", 400, "JSON"),
        ("GET", "/plan?shards=many", "", 400, "shards"),
        ("GET", "/plan?shards=0", "", 400, ""),
        ("GET", "/no/such/path", "", 404, ""),
        ("DELETE", "/status", "", 405, ""),
    ];
    for (method, path, body, status, names) in cases {
        let headers = "content-type: application/json\r\n";
        let response = http::request(address, method, path, headers, body.as_bytes()).await?;
        let seen = format!("{method} {path} {body}: {} {}", response.status, response.text());
        ensure!(response.status == status, "expected {status} for {seen}");
        ensure!(response.text().contains(names), "expected {names:?} in {seen}");
        let kind = response.header("content-type").unwrap_or_default();
        ensure!(kind.starts_with("application/problem+json"), "{kind} for {seen}");
    }
    let too_large = vec![b'v'; MAX_VALUE_BYTES + 1];
    let response = http::request(address, "PUT", "/kv/large", "", &too_large).await?;
    ensure!(response.status == 413, "{} {}", response.status, response.text());
    ensure!(http::request(address, "GET", "/kv/large", "", b"").await?.status == 404);

    let put = http::request(address, "PUT", "/kv/name", "", b"value").await?;
    ensure!(put.status < 300, "{} {}", put.status, put.text());
    let tag = put.header("etag").context("no ETag")?.to_owned();
    let got = http::request(address, "GET", "/kv/name", "", b"").await?;
    ensure!(got.body == b"value" && got.header("etag") == Some(&tag));
    let condition = format!("if-match: {tag}\r\n");
    let changed = http::request(address, "PUT", "/kv/name", &condition, b"other").await?;
    ensure!(changed.status < 300);
    let refused = http::request(address, "PUT", "/kv/name", &condition, b"third").await?;
    ensure!(refused.status == 412, "{} {}", refused.status, refused.text());
    let got = http::request(address, "GET", "/kv/name", "", b"").await?;
    ensure!(got.body == b"other");
    ensure!(http::request(address, "DELETE", "/kv/name", "", b"").await?.status < 300);
    ensure!(http::request(address, "GET", "/kv/name", "", b"").await?.status == 404);
    Ok(())
}
