//! Tests of backpressure on clients that send faster than they read.

use std::io::Write as _;
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use testkit::{Client, until};

use crate::world::World;

/// Enough commands, with long keys and values, to overflow the socket buffers in both directions.
const N_COMMANDS: usize = 20_000;
const LONG: usize = 1_000;

fn start(configure: impl FnOnce(&mut router::Config)) -> World {
    World::start_with(1, |config| {
        config.output_bytes_pause = 100_000;
        configure(config);
    })
}

/// Stores a key as its own value. Returns the client, the key, and many encoded GETs for it.
fn begin(world: &World) -> (Client, String, Vec<u8>) {
    let (mut client, key) = (world.client(), "x".repeat(LONG));
    assert_eq!(client.call(&format!("SET {key} {key}")), "OK");
    let get = resp::Command::new(&["GET", &key]);
    (client, key, get.raw().repeat(N_COMMANDS))
}

#[test]
fn a_client_may_send_everything_before_it_reads() {
    let world = start(|config| config.pipeline_bytes_max = 100_000);
    let (mut client, value, commands) = begin(&world);
    client.send_raw(&commands);
    client.end();
    client.expect(std::iter::repeat_n(&value, N_COMMANDS));
    client.expect_closed();
    world.until_metrics("clients_disconnected_total 0");
}

#[test]
fn a_client_that_keeps_sending_and_never_reads_is_disconnected() {
    let world = start(|config| {
        config.ahead_bytes_max = 100_000;
        config.unread_timeout = Duration::from_millis(100);
    });
    let (mut client, _, commands) = begin(&world);
    while client.try_send_raw(&commands).is_ok() {}
    world.until_metrics("clients_disconnected_total 1");
    assert_eq!(world.client().call("PING"), "PONG");
}

#[test]
fn a_slow_reader_is_not_disconnected() {
    let world = start(|config| config.ahead_bytes_max = 100_000);
    let (mut client, value, commands) = begin(&world);
    let mut writer = client.stream().try_clone().expect("another descriptor");
    let writing = thread::spawn(move || writer.write_all(&commands));
    client.expect(std::iter::repeat_n(&value, N_COMMANDS));
    writing.join().expect("no panic").expect("all input was sent");
    world.until_metrics("clients_disconnected_total 0");
}

#[test]
fn commands_are_executed_although_their_client_has_closed_without_reading() {
    let world = World::start(1);
    // DBSIZE runs exclusively, so writing its reply fails before the SET goes to the shard.
    let commands = ["PING", "DBSIZE", "DBSIZE", "DBSIZE", "SET last 1"];
    world.shards[0].hold(true);
    world.client().send_all(commands);
    world.shards[0].hold(false);
    let mut request = TcpStream::connect(world.router.http_address).expect("a connection");
    let put = b"PUT /kv/put HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\n\r\n2";
    request.write_all(put).expect("sent");
    drop(request);
    let mut client = world.client();
    until("both writes are executed", || client.call("MGET last put") == "[1 2]");
}
