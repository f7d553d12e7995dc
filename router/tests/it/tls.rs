//! Tests of TLS towards clients and shards, and of switching it on while both are connected.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use kvnode::Durability;
use net::Tls;
use router::{Config, ThreadUse};
use rustls::{ClientConnection, StreamOwned};
use testkit::{Client, until};
use tls::{Authority, Files, Mode, Scope, Settings, Validity};

use crate::moves::{N_CLIENTS, until_moved};
use crate::proxy::Cut;
use crate::world::World;

const TLS_REQUIRED: &str = "-ERR this port requires TLS; the command was not applied; connect \
    with a rediss:// URL, or with redis-cli --tls --cacert ca.crt";
const TOO_MANY_CLIENTS: &str = "-ERR max number of clients reached";
/// The start of a handshake record whose content never follows.
const STALLED_HANDSHAKE: &[u8] = &[0x16, 3, 1, 1, 0];

/// A certificate from a CA of its own.
struct Certificate(Files, Scope);

impl Certificate {
    fn new(scope: Scope) -> Self {
        let now = UNIX_EPOCH.elapsed().expect("a clock").as_secs().cast_signed();
        let validity = Validity { not_before: now - 3_600, not_after: now + 3_600 };
        let name = match scope {
            Scope::Clients => "localhost".to_owned(),
            Scope::Internal => tls::internal_name("kv", "test"),
        };
        let authority = Authority::generate("test", validity).expect("a CA");
        let identity = authority.issue(&[name], validity).expect("a certificate");
        let files = Files {
            certificate: identity.certificate.into(),
            key: identity.key.into(),
            ca: authority.certificate_pem().into(),
            ..Files::off()
        };
        Self(files, scope)
    }

    fn settings(&self, mode: Mode) -> Settings {
        Settings::new(&Files { mode, ..self.0.clone() }, self.1).expect("valid files")
    }

    fn tls(&self, mode: Mode) -> Tls {
        Tls::new(self.settings(mode))
    }

    /// A client's session that trusts this certificate.
    fn session(&self) -> ClientConnection {
        let config = tls::client_config(Some(&self.0.ca), None).expect("a CA");
        ClientConnection::new(config, "localhost".try_into().expect("a name")).expect("a session")
    }

    fn client(&self, world: &World) -> Client<StreamOwned<ClientConnection, TcpStream>> {
        let session = self.session();
        let socket = testkit::connect(world.router.resp_address.port()).expect("a connection");
        Client::new(StreamOwned::new(session, socket))
    }
}

/// Starts a router that has TLS for clients in this mode, and requires it within the cluster.
fn start(mode: Mode, configure: impl FnOnce(&mut Config)) -> (World, Certificate, Tls) {
    let certificate = Certificate::new(Scope::Clients);
    let (tls, internal) = (certificate.tls(mode), Certificate::new(Scope::Internal));
    let world = World::launch(1, &internal.tls(Mode::Require), Durability::EverySec, |config| {
        (config.client_tls, config.access.tls) = (tls.clone(), internal.tls(Mode::Require));
        configure(config);
    });
    until("the router is ready", || world.get("/readyz").status == 200);
    (world, certificate, tls)
}

#[test]
fn pipelines_and_long_values_pass_through_tls_on_both_sides() {
    let (world, certificate, _) = start(Mode::Require, |config| config.pipeline_commands_max = 7);
    let mut client = certificate.client(&world);
    // Most of these wait in decrypted form, while the socket has nothing more to read.
    client.send_all(["APPEND a x"; 500]);
    client.expect((1..=500).map(|length| length.to_string()));
    let value = "v".repeat(8 << 20);
    assert_eq!(client.call(&format!("SET long {value}")), "OK");
    assert!(client.call("GET long") == value);
}

#[test]
fn replies_that_tls_still_buffers_reach_a_slow_reader_even_during_a_drain() {
    let (world, certificate, _) = start(Mode::Require, |config| config.threads = 1);
    let (shard, value) = (world.shards[0].clone(), "v".repeat(32 << 10));
    let mut observer = certificate.client(&world);
    assert_eq!(observer.call(&format!("SET a {value}")), "OK");
    // Requests the value without reading it, and returns the bytes that have left the router.
    let mut request = |client: &mut Client<_>| {
        let executed = shard.state().executed.len();
        client.send_all(["GET a"]);
        until("the shard has replied", || shard.state().executed.len() > executed);
        // This reply follows the other one on the only connection to the shard.
        assert_eq!(observer.call("GET none"), "nil");
        let info = observer.call("INFO stats");
        let bytes = info.lines().find_map(|line| line.strip_prefix("total_net_output_bytes:"));
        bytes.expect("the field").parse::<usize>().expect("a number")
    };
    // Find how many replies a connection takes. The last of them do not fit into the socket.
    let (mut probe, mut capacity) = (certificate.client(&world), 1);
    let mut written = request(&mut probe);
    while let now = request(&mut probe)
        && now >= written + value.len()
    {
        (written, capacity) = (now, capacity + 1);
    }
    drop(probe);
    let mut client = certificate.client(&world);
    for _ in 0..capacity {
        request(&mut client);
    }
    let stopping = thread::spawn(move || world.router.stop());
    observer.expect_closed();
    // By then, the router would also have dropped the slow reader if it took that for idle.
    until("an idle client is dropped", || observer.try_send_raw(b"\r\n").is_err());
    assert!((0..capacity).all(|_| client.reply() == value));
    client.expect_closed();
    stopping.join().expect("no panic").expect("the router stopped cleanly");
}

#[test]
fn every_plaintext_command_gets_an_error_that_names_the_remedy() {
    let (world, _, _) = start(Mode::Require, |_| {});
    let mut client = world.client();
    client.send_all(["COMMAND DOCS", "SET a 1"]);
    client.expect([TLS_REQUIRED; 2]);
    // One more error awaits the command that a user types after the connection has timed out.
    client.expect([TLS_REQUIRED]);
    client.expect_closed();
    assert!(world.shards[0].executed().is_empty());
    world.until_metrics("clients 0");
}

#[test]
fn plaintext_clients_get_their_outstanding_replies_when_tls_becomes_required() {
    let (world, certificate, tls) = start(Mode::Accept, |_| {});
    let (mut busy, mut idle, mut silent) = (world.client(), world.client(), world.client());
    let mut secure = certificate.client(&world);
    assert_eq!([idle.call("PING"), secure.call("PING")], ["PONG"; 2]);
    world.shards[0].hold(true);
    busy.send_raw(b"SET a 1\r\nGET a\r\nSET a 2");
    world.until_metrics("commands_total 4");
    world.until_metrics("plaintext_clients 2");

    tls.replace(certificate.settings(Mode::Require));
    idle.expect([TLS_REQUIRED]);
    idle.expect_closed();
    assert_eq!(silent.call("PING"), TLS_REQUIRED);
    world.shards[0].hold(false);
    busy.expect(["OK", "1", TLS_REQUIRED]);
    busy.expect_closed();
    assert_eq!(secure.call("GET a"), "1");
    world.until_metrics("plaintext_clients 0");

    tls.replace(Settings::off(Scope::Clients));
    let mut plaintext = world.client();
    assert_eq!([plaintext.call("GET a"), secure.call("GET a")], ["1"; 2]);
    world.until_metrics("plaintext_clients 0");
}

#[test]
fn clients_move_with_their_tls_sessions_and_plaintext_still_ends() {
    let (world, certificate, tls) = start(Mode::Accept, |config| {
        config.threads = 4;
        config.options.thread_use = ThreadUse::Cycle;
    });
    let mut clients =
        Vec::from_iter((0..N_CLIENTS).map(|_| (certificate.client(&world), world.client())));
    until_moved(&world, 4 * N_CLIENTS, || {
        for (secure, plaintext) in &mut clients {
            assert_eq!([secure.call("GET a"), plaintext.call("GET a")], ["nil"; 2]);
        }
    });
    world.until_metrics(&format!("plaintext_clients {N_CLIENTS}"));
    tls.replace(certificate.settings(Mode::Require));
    for (secure, plaintext) in &mut clients {
        plaintext.expect([TLS_REQUIRED]);
        assert_eq!(secure.call("PING"), "PONG");
    }
}

#[test]
fn a_plaintext_client_cannot_stay_by_leaving_its_replies_unread() {
    let (world, certificate, tls) =
        start(Mode::Accept, |config| config.unread_timeout = Duration::from_millis(50));
    let mut client = world.client();
    assert_eq!(client.call(&format!("SET a {}", "v".repeat(1 << 20))), "OK");
    client.send_all(["GET a"; 24]);
    world.until_metrics("commands_total 25");
    tls.replace(certificate.settings(Mode::Require));
    world.until_metrics("clients_disconnected_total 1");
    world.until_metrics("clients 0");
}

#[test]
fn handshakes_count_against_the_client_limit_and_do_not_hold_up_a_drain() {
    let (world, certificate, _) = start(Mode::Accept, |config| {
        (config.clients_max, config.drain_timeout) = (2, Duration::from_secs(3_600));
    });
    let (mut stalled, mut silent) = (world.client(), world.client());
    stalled.send_raw(STALLED_HANDSHAKE);
    world.until_metrics("clients 2");
    assert_eq!(certificate.client(&world).call("PING"), TOO_MANY_CLIENTS);
    assert_eq!(world.client().call("PING"), TOO_MANY_CLIENTS);
    world.router.stop().expect("the router stopped cleanly");
    silent.expect_closed();
}

#[test]
fn the_http_port_requires_tls_except_for_probes_and_metrics() {
    let (world, certificate, _) = start(Mode::Require, |_| {});
    let get = |path: &str| {
        let socket = TcpStream::connect(world.router.http_address).expect("a connection");
        let mut stream = StreamOwned::new(certificate.session(), socket);
        let request = format!("GET {path} HTTP/1.1\r\nhost: here\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response
    };
    assert_eq!(certificate.client(&world).call("SET a value"), "OK");
    assert!(get("/kv/a").ends_with("\r\n\r\nvalue"));
    // The coordinator requires TLS too.
    assert!(get("/status").contains(r#""epoch":1"#));
    let refused = world.get("/kv/a");
    assert!(refused.status >= 400 && refused.body.contains("TLS"), "{}", refused.body);

    let metrics = world.get("/metrics").body;
    let name = "ringkv_tls_expiry_timestamp_seconds";
    assert_eq!(metrics.matches(&format!("# TYPE {name} ")).count(), 1, "{metrics}");
    for scope in [r#"scope="clients""#, r#"scope="internal""#] {
        let has_sample = metrics.lines().any(|line| line.starts_with(name) && line.contains(scope));
        assert!(has_sample, "{metrics}");
    }
}

#[test]
fn clients_do_not_notice_when_a_shard_starts_to_require_tls() {
    let certificate = Certificate::new(Scope::Internal);
    let (at_shard, at_router) = (certificate.tls(Mode::Accept), certificate.tls(Mode::Accept));
    let world = World::launch(1, &at_shard, Durability::EverySec, |config| {
        config.access.tls = at_router.clone();
    });
    let shard = &world.shards[0];
    until("every thread is connected", || shard.state().handshakes >= 3);
    let stop = Arc::new(AtomicBool::new(false));
    let writers = [0, 1, 2].map(|writer| {
        let (mut client, stop) = (world.client(), Arc::clone(&stop));
        thread::spawn(move || {
            // The lengths reveal an APPEND that is lost, repeated or overtaken.
            for batch in (0..).take_while(|_| !stop.load(Relaxed)) {
                client.send_all(vec![format!("APPEND w{writer} x"); 10]);
                client.expect((1..=10).map(|n| (batch * 10 + n).to_string()));
            }
        })
    });
    let await_progress = || {
        let before = shard.state().executed.len();
        until("commands are flowing", || shard.state().executed.len() > before + 100);
    };
    await_progress();
    at_router.replace(certificate.settings(Mode::Use));
    // One connection ends in the middle of a pipeline, as if the shard's patience had run out.
    shard.cut_at("APPEND", Cut::Bye);
    at_shard.replace(certificate.settings(Mode::Require));
    until("every thread has reconnected", || shard.state().handshakes >= 6);
    await_progress();
    stop.store(true, Relaxed);
    for writer in writers {
        writer.join().expect("every command succeeded in order");
    }
    world.until_metrics("outcomes_unknown_total 0");
}

#[test]
fn errors_say_why_tls_with_a_shard_fails() {
    let [ours, foreign] = [Scope::Internal; 2].map(Certificate::new);
    let (at_shard, at_router) = (foreign.tls(Mode::Require), ours.tls(Mode::Use));
    let world = World::launch(1, &at_shard, Durability::EverySec, |config| {
        config.access.tls = at_router.clone();
        config.shard_timeout = Duration::from_millis(500);
        config.retry_timeout = Duration::from_millis(20);
    });
    let mut client = world.client();
    let until_error = |client: &mut Client, state: &str, cause: &str| {
        until(cause, || {
            let reply = client.call("GET a");
            let parts = [state, "the router's TLS handshake with it failed", cause];
            parts.iter().all(|part| reply.contains(part))
        });
    };
    until_error(&mut client, "no shard serves the key's range", "certificate");
    at_shard.replace(ours.settings(Mode::Require));
    until("the router has recovered", || client.call("GET a") == "nil");

    at_router.replace(ours.settings(Mode::Accept));
    world.shards[0].cut_at("GET", Cut::Bye);
    until_error(&mut client, "is unreachable", "this cluster requires TLS");
}
