//! The users of ACL SETUSER, across routers, and logins by certificate.

use std::io::{Read as _, Write as _};
use std::thread;
use std::time::UNIX_EPOCH;

use kvnode::Policies;
use net::Tls;
use ring::ClusterVersion;
use router::{Config, Router};
use rustls::{ClientConnection, StreamOwned};
use shard_api::{NoPassword, UsersFile};
use tempfile::NamedTempFile;
use testkit::{Client, free_address, until};
use tls::{Authority, Files, Mode, Scope, Settings, Validity};
use tokio::sync::watch;

use crate::http::request;
use crate::world::{World, start_coordinator};

const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

/// Two shards, and the configuration of routers that have an admin.
fn start(version: ClusterVersion) -> (World, Config, NamedTempFile) {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(&file, "ops admin pw\nuser shop on ~shop:* +@all\n").expect("written");
    let world = World::start_evicting(version, 2, Policies::default(), |_| {});
    world.bypass_proxies();
    let users = Some(UsersFile::open(file.path().into(), NoPassword::Refused).expect("users"));
    let config = Config { threads: 2, users, joins_relay: true, ..world.config.clone() };
    (world, config, file)
}

fn start_router(config: &Config) -> Router {
    let router = Router::start(config.clone()).expect("the router starts");
    until("it is ready", || request(&router, "GET", "/readyz", &[], b"").status == 200);
    router
}

fn log_in(router: &Router, credentials: &str) -> Client {
    let mut client = Client::connect(router.resp_address.port());
    until("the login works", || client.call(&format!("AUTH {credentials}")) == "OK");
    client
}

/// Repeats a change until every router has confirmed it.
fn change(admin: &mut Client, command: &str) {
    until(command, || !admin.call(command).starts_with('-'));
}

#[test]
fn a_change_holds_on_every_router_once_it_is_acknowledged() {
    let (_world, config, _file) = start(ClusterVersion::V0_6);
    let routers = [(); 2].map(|()| start_router(&config));
    let [mut admin, _other] = routers.each_ref().map(|router| log_in(router, "ops pw"));
    until("the routers are linked", || admin.call("CLIENT LIST").lines().count() == 2);
    change(&mut admin, "ACL SETUSER app on >secret ~* +get");
    let mut user = Client::connect(routers[1].resp_address.port());
    assert_eq!(user.call("AUTH app secret"), "OK");
    change(&mut admin, "ACL SETUSER app -get");
    assert!(user.call("GET k").starts_with("-NOPERM"));

    // This router hears no announcements, and has to notice the change itself.
    let deaf = start_router(&Config { joins_relay: false, ..config });
    let mut late = log_in(&deaf, "app secret");
    change(&mut admin, "ACL DELUSER app");
    user.expect_closed();
    assert_eq!(Client::connect(routers[1].resp_address.port()).call("AUTH app secret"), WRONGPASS);
    late.expect_closed();
}

#[test]
fn a_router_that_is_cut_off_serves_no_user_whose_access_has_been_taken_away() {
    let revocations = ["ACL DELUSER app", "ACL SETUSER app -get", "CLIENT KILL USER app"];
    thread::scope(|scope| {
        for revocation in revocations {
            scope.spawn(move || revoke_while_cut_off(revocation));
        }
    });
}

fn revoke_while_cut_off(revocation: &str) {
    let (world, config, _file) = start(ClusterVersion::V0_6);
    let whole = world.memberships.borrow().clone();
    let memberships = watch::Sender::new(whole.clone());
    let near = start_router(&config);
    let far = start_router(&Config { source: start_coordinator(&memberships, &config), ..config });
    let [mut admin, mut far_admin] = [&near, &far].map(|router| log_in(router, "ops pw"));
    until("the routers are linked", || admin.call("CLIENT LIST").lines().count() == 2);
    change(&mut admin, "ACL SETUSER app on >secret ~* +get +ping");
    change(&mut admin, "ACL SETUSER other on >secret +ping");
    let mut user = log_in(&far, "app secret");

    memberships.send_modify(|known| {
        known.generation += 1;
        known
            .shards
            .values_mut()
            .for_each(|it| it.resp = free_address().expect("an address").to_string());
    });
    until("the router has left", || admin.call("CLIENT LIST").lines().count() == 1);
    change(&mut admin, revocation);
    user.send_all(["PING"]);
    assert!(!matches!(user.try_frame(), Ok(Some(_))), "{revocation}");
    let refusal = Client::connect(far.resp_address.port()).call("AUTH app secret");
    assert!(refusal.contains("cannot be checked now"), "{refusal}");
    assert_eq!(far_admin.call("PING"), "PONG", "the users of the file stay");

    memberships.send_modify(|known| {
        (known.generation, known.shards) = (known.generation + 1, whole.shards);
    });
    assert_eq!(log_in(&far, "other secret").call("PING"), "PONG");
}

#[test]
fn a_line_in_the_file_replaces_a_stored_user_for_good() {
    let (_world, config, file) = start(ClusterVersion::V0_6);
    let late_file = NamedTempFile::new().expect("a file");
    std::fs::copy(&file, &late_file).expect("copied");
    let users = UsersFile::open(late_file.path().into(), NoPassword::Refused).ok();
    let (early, late) = (start_router(&config), start_router(&Config { users, ..config }));
    let [mut admin, _other] = [&early, &late].map(|router| log_in(router, "ops pw"));
    until("the routers are linked", || admin.call("CLIENT LIST").lines().count() == 2);
    change(&mut admin, "ACL SETUSER app on >old ~* +@all");
    let try_old =
        |router: &Router| Client::connect(router.resp_address.port()).call("AUTH app old");

    std::fs::write(&file, "ops admin pw\napp read new\n").expect("written");
    let mut moved = log_in(&early, "app new");
    assert_eq!(try_old(&early), WRONGPASS);
    let mut stored = log_in(&late, "app old");

    std::fs::write(&file, "ops admin pw\n").expect("written");
    moved.expect_closed();
    assert_eq!(try_old(&early), WRONGPASS);
    stored.expect_closed();
    assert_eq!(admin.call("ACL USERS"), "[ops]");
    change(&mut admin, "ACL SETUSER app on >again +ping");
    assert_eq!(log_in(&early, "app again").call("PING"), "PONG");
    assert_eq!(try_old(&late), WRONGPASS);
}

#[test]
fn concurrent_changes_through_two_routers_are_all_kept() {
    let (_world, config, _file) = start(ClusterVersion::V0_6);
    let routers = [(); 2].map(|()| start_router(&config));
    thread::scope(|scope| {
        for (index, router) in routers.iter().cycle().take(4).enumerate() {
            scope.spawn(move || {
                let mut admin = log_in(router, "ops pw");
                (0..10)
                    .for_each(|it| change(&mut admin, &format!("ACL SETUSER app ~{index}:{it}")));
            });
        }
    });
    let mut admin = log_in(&routers[0], "ops pw");
    until("all are kept", || admin.call("ACL GETUSER app").matches('~').count() == 40);
}

#[test]
fn users_can_be_stored_only_with_logins_and_after_finalization() {
    let (world, config, _file) = start(ClusterVersion::V0_5);
    let refusal = log_in(&start_router(&config), "ops pw").call("ACL SETUSER app on >secret");
    assert!(refusal.contains("until the upgrade is finalized"), "{refusal}");
    let refusal = Client::connect(world.router.resp_address.port()).call("ACL SETUSER app");
    assert!(refusal.contains("requires no login"), "{refusal}");
}

#[test]
fn a_certificate_logs_its_user_in_only_if_that_is_turned_on() {
    let (_world, mut config, _file) = start(ClusterVersion::V0_6);
    let now = UNIX_EPOCH.elapsed().expect("a clock").as_secs().cast_signed();
    let validity = Validity { not_before: now - 3_600, not_after: now + 3_600 };
    let authority = Authority::generate("test", validity).expect("a CA");
    let issue = |name: &str| authority.issue(&[name.to_owned()], validity).expect("a certificate");
    let (server, ca) = (issue("localhost"), authority.certificate_pem().into_bytes());
    let files = Files {
        mode: Mode::Require,
        certificate: server.certificate.into(),
        key: server.key.into(),
        ca: ca.clone(),
        client_ca: ca.clone(),
    };
    config.client_tls = Tls::new(Settings::new(&files, Scope::Clients).expect("valid files"));
    for (is_on, name, is_logged_in) in [
        (false, "shop", false),
        (true, "shop", true),
        (true, "nobody", false),
        (true, "default", false),
    ] {
        config.options.certificate_logins = is_on;
        let (router, identity) = (start_router(&config), issue(name));
        let connect = |port| {
            let identity = (identity.certificate.as_bytes(), identity.key.as_bytes());
            let settings = tls::client_config(Some(&ca), Some(identity)).expect("valid files");
            let session = ClientConnection::new(settings, "localhost".try_into().expect("a name"));
            StreamOwned::new(session.expect("a session"), testkit::connect(port).expect("a socket"))
        };
        let expected = if is_logged_in { "shop" } else { "-NOAUTH Authentication required." };
        assert_eq!(Client::new(connect(router.resp_address.port())).call("ACL WHOAMI"), expected);
        let (mut http, mut status) = (connect(router.http_address.port()), [0; 12]);
        http.write_all(b"GET /kv/shop:1 HTTP/1.1\r\nhost: localhost\r\n\r\n").expect("sent");
        http.read_exact(&mut status).expect("a response");
        assert_eq!(&status[9..], if is_logged_in { b"404" } else { b"401" }, "{name}");
        let mut admin = Client::new(connect(router.resp_address.port()));
        assert_eq!(admin.call("AUTH ops pw"), "OK");
        let log = admin.call("ACL LOG");
        // The admin has presented the certificate too.
        let entry =
            format!("[[count 3 reason auth context toplevel object certificate username {name} ");
        assert!(log.starts_with(if is_on && !is_logged_in { &entry } else { "[]" }), "{log}");
    }
}
