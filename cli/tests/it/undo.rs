//! Restores into databases that are in use, as after a flush.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use serde_json::{Value, json};

use crate::local::Cluster;

/// Returns whether the command has succeeded, and its result.
fn run(cluster: &Cluster, arguments: &str) -> (bool, Value) {
    let output = cluster.command(&format!("{arguments} --json")).output().expect("runs");
    let result = serde_json::from_slice(&output.stdout).map_err(|_| &output).expect("JSON");
    (output.status.success(), result)
}

#[test]
fn keys_that_stay_different_are_listed_with_both_sizes_and_fail_the_restore() {
    let cluster = Cluster::start("--shards 2 --max-value-bytes 8MiB");
    let many =
        |form: &str| String::from_iter((1..=1_500).map(|n| form.replace('#', &n.to_string())));
    let (list, hash) =
        (format!("RPUSH @{}", many(" #")), format!("HSETEX @ EX 9000 FIELDS 1500{}", many(" # #")));
    let group = "XGROUP CREATE @ g 0\r\nXREADGROUP GROUP g c COUNT 1 STREAMS @ >";
    let (stream, log) = (format!("XADD @ 1-1 a 1\r\n{group}"), many("XADD @ #-1 a 1\r\n") + group);
    // The name of a key, the command that creates it, one that changes it, and both lengths.
    let shapes = [
        ("counter", "SET @ 1984", "SET @ 33", [4, 2]),
        ("long", "SETRANGE @ 5000000 a", "SETRANGE @ 5000000 b", [5_000_001; 2]),
        ("ttl", "SET @ 1", "EXPIRE @ 9000", [1, 1]),
        ("type", "SET @ 1", "DEL @\r\nSADD @ 1 2", [1, 2]),
        ("hash", "HSET @ a 1 b 2", "HSET @ b 3", [2, 2]),
        ("wider", "HSET @ a 1", "HSET @ b 3", [1, 2]),
        ("fields", "HSETEX @ EX 9000 FIELDS 1 a 1", "HPERSIST @ FIELDS 1 a", [1, 1]),
        ("sessions", &hash, "HSET @ new 1", [1_500, 1_501]),
        ("list", &list, "LSET @ 3 x", [1_500; 2]),
        ("set", "SADD @ a b", "SADD @ c", [2, 3]),
        ("scores", "ZADD @ 0.1 a inf b", "ZINCRBY @ 1 a", [2, 2]),
        ("stream", "XADD @ 1-1 a 1", "XDEL @ 1-1\r\nXADD @ 2-1 a 1", [1, 1]),
        ("group", &stream, "XACK @ g 1-1", [1, 1]),
        ("log", &log, "XACK @ g 1-1", [1_500; 2]),
        ("document", "JSON.SET @ $ [1]", "JSON.SET @ $ [10]", [3, 4]),
    ];
    for (name, create, ..) in shapes {
        cluster.send_commands(&create.replace('@', name));
    }
    cluster.send_commands("SET deleted 1\r\nSET renewed 1 EX 9000");
    cluster.run("backup saved");
    let (succeeded, equal) = run(&cluster, "restore saved --only *");
    assert!(succeeded && equal["different"] == 0 && equal["warnings"] == json!([]), "{equal}");

    for (name, _, change, _) in shapes {
        cluster.send_commands(&change.replace('@', name));
    }
    cluster.send_commands("DEL deleted\r\nEXPIRE renewed 99000");
    let (succeeded, result) = run(&cluster, "restore saved --only *");
    assert!(!succeeded && result["error"].to_string().contains("--allow-differences"), "{result}");
    assert_eq!([&result["written"], &result["existing"]], [1, shapes.len() + 1]);
    let listed = result["differences"].as_array().unwrap();
    assert_eq!((listed.len(), &listed[0]["key"]), (shapes.len(), &json!("long")), "{result}");
    for (name, .., lengths) in shapes {
        let key = listed.iter().find(|it| it["key"] == name).expect(name);
        assert_eq!([&key["backup"]["length"], &key["cluster"]["length"]], lengths, "{name}");
    }
    let text = cluster.run("restore saved --only * --allow-differences");
    let row = text.lines().find(|line| line.starts_with("\"type\"")).expect(&text);
    assert!(row.contains("string, 1 byte") && row.contains("set, 2 elements"), "{text}");
    cluster.stop();
}

#[test]
fn only_the_largest_of_many_different_keys_are_listed() {
    let cluster = Cluster::start("--shards 1");
    let write = |letter: &str| {
        let commands = (1..=60).map(|n| format!("SET {n} {}", letter.repeat(n)));
        cluster.send_commands(&Vec::from_iter(commands).join("\r\n"));
    };
    write("a");
    cluster.run("backup saved");
    write("b");
    let text = cluster.run("restore saved --only * --allow-differences");
    assert!(
        text.contains("\"11\"") && !text.contains("\"10\"") && text.contains("and 10 more"),
        "{text}"
    );
    cluster.stop();
}

/// The commits of all shards so far.
fn commits(cluster: &Cluster) -> u64 {
    let saved: Value = serde_json::from_str(&cluster.read("data/cluster.json")).expect("JSON");
    let of_shard = |server: &Value| {
        let port = server["ports"]["http"].as_u64().and_then(|it| it.try_into().ok());
        let metrics = crate::http(port.expect("a port"), "GET", "/metrics").expect("metrics");
        let line = metrics.lines().find(|line| line.starts_with("ringkv_commit_seconds_count"));
        line.and_then(|it| it.rsplit(' ').next()?.parse::<u64>().ok()).expect(&metrics)
    };
    saved["servers"].as_array().expect("servers").iter().map(of_shard).sum()
}

#[test]
fn a_restore_into_an_open_database_takes_at_most_twice_the_commits_of_a_closed_one() {
    let cluster = Cluster::start("--shards 3");
    cluster.converged();
    let forms = ["SET # v", "HSET # f v", "RPUSH # v"].into_iter().cycle();
    let commands = forms.zip(0..3_000).map(|(form, n)| form.replace('#', &n.to_string()));
    cluster.send_commands(&Vec::from_iter(commands).join("\r\n"));
    cluster.run("backup saved");
    // Background work and a busy machine only add commits, so the least of some runs counts.
    let count = |options: &str| {
        cluster.send_commands("FLUSHDB");
        let before = commits(&cluster);
        let (_, result) = run(&cluster, &format!("restore saved --db 0{options}"));
        assert_eq!(result["written"], 3_000, "{result}");
        commits(&cluster) - before
    };
    let closed = count("");
    for options in [" --only *", " --overwrite"] {
        assert!((0..5).any(|_| count(options) <= 2 * closed), "{options}: over twice {closed}");
    }
    cluster.stop();
}

/// Copies bytes in the background until a piece does not pass, and then closes the connection.
fn relay(from: &TcpStream, to: &TcpStream, passes: impl Fn(&[u8]) -> bool + Send + 'static) {
    let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a socket"));
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(n_bytes @ 1..) = from.read(&mut buffer)
            && passes(&buffer[..n_bytes])
            && to.write_all(&buffer[..n_bytes]).is_ok()
        {}
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Relays connections to a port, but loses the first reply to a request with `text`.
fn lose_one_reply(port: u16, text: &'static [u8], is_lost: &Arc<AtomicBool>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (own_port, is_lost) =
        (listener.local_addr().expect("an address").port(), Arc::clone(is_lost));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { return };
            let (has_text, is_lost) = (Arc::new(AtomicBool::new(false)), Arc::clone(&is_lost));
            let seen = Arc::clone(&has_text);
            let requests = move |bytes: &[u8]| {
                seen.fetch_or(bytes.windows(text.len()).any(|it| it == text), SeqCst);
                true
            };
            relay(&client, &server, requests);
            let replies = move |_: &[u8]| !has_text.load(SeqCst) || is_lost.swap(true, SeqCst);
            relay(&server, &client, replies);
        }
    });
    own_port
}

#[test]
fn a_load_does_not_count_its_own_keys_as_present_after_a_lost_reply() {
    let mut cluster = Cluster::start("--shards 1 --max-value-bytes 1MiB");
    let commands = (0..100).map(|n| format!("SET {n} value-of-{n}"));
    cluster.send_commands(&Vec::from_iter(commands).join("\r\n"));
    cluster.run("backup saved");
    cluster.run("export dump.rdb");
    let port = cluster.local.http;
    for (command, n_kept) in
        [("restore saved --only *", 1), ("restore saved", 0), ("import dump.rdb", 0)]
    {
        cluster.send_commands(&format!("FLUSHALL{}", "\r\nSET 7 value-of-7".repeat(n_kept)));
        let is_lost = Arc::default();
        cluster.local.http = lose_one_reply(port, b"value-of-", &is_lost);
        let (succeeded, result) = run(&cluster, command);
        assert!(succeeded && is_lost.load(SeqCst), "{command}: {result}");
        assert_eq!([&result["written"], &result["existing"]], [100 - n_kept, n_kept], "{command}");
    }
    cluster.local.http = port;
    cluster.stop();
}
