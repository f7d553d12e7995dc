use std::fs;

use shard_api::{Secret, SecretFile};
use tempfile::TempDir;

use super::{config, with_server};
use crate::Access;
use crate::config::Config;

/// Configures a server with a password file that contains `secret`.
fn with_password(token: Option<&str>) -> (Config, TempDir) {
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("password");
    fs::write(&path, "secret\n").expect("written");
    let password = Some(SecretFile::new(path).expect("a password"));
    let token = token.map(|token| Secret::new(token.as_bytes()).expect("a token").into());
    (Config { access: Access { token, password, ..Access::default() }, ..config() }, dir)
}

#[test]
fn a_client_must_authenticate_first() {
    let (config, _dir) = with_password(None);
    with_server(config, async |server| {
        let long = format!("SET k {}", "x".repeat(17 << 10));
        let exchange = [
            ("PING", "-NOAUTH Authentication required."),
            ("SET k v", "-NOAUTH"),
            ("DBSIZE", "-NOAUTH"),
            ("INFO", "-NOAUTH"),
            ("RINGKV.WATCH 0", "-NOAUTH"),
            ("RINGKV.HELLO 1 ROUTER a b", "-NOAUTH"),
            ("HELLO 3", "-NOAUTH HELLO must be called"),
            ("NONE", "-unknown command"),
            (&long, "-over the limit"),
            ("AUTH wrong", "-WRONGPASS"),
            ("AUTH default wrong", "-WRONGPASS"),
            ("GET k", "-NOAUTH"),
            ("AUTH secret", "+OK"),
            (&long, "+OK"),
            ("STRLEN k", ":17408"),
            ("AUTH wrong", "-WRONGPASS"),
            ("STRLEN k", ":17408"),
            ("RESET", "+RESET"),
            ("GET k", "-NOAUTH"),
            ("HELLO 3 AUTH default secret", "~proto"),
            ("GET none", "Null"),
            ("QUIT", "+OK"),
        ];
        server.connect().await.check(&exchange).await;
        let mut pipelined = server.connect().await;
        pipelined.send(&["GET k", "AUTH default secret", &long, "GET none"]).await;
        pipelined.expect_replies(&["-NOAUTH", "+OK", "+OK", "$nil"]).await;
    });
}

#[test]
fn a_changed_password_applies_to_new_logins() {
    let (config, dir) = with_password(None);
    let path = dir.path().join("password");
    with_server(config, async |server| {
        let mut client = server.connect().await;
        client.check(&[("AUTH secret", "+OK"), ("SET k v", "+OK")]).await;
        fs::write(&path, "other").expect("written");
        client.check(&[("GET k", "$v")]).await;
        let mut second = server.connect().await;
        let exchange = [("AUTH secret", "-WRONGPASS"), ("AUTH other", "+OK"), ("GET k", "$v")];
        second.check(&exchange).await;
        fs::remove_file(&path).expect("removed");
        let exchange = [("AUTH other", "-cannot be checked now"), ("GET k", "-NOAUTH")];
        server.connect().await.check(&exchange).await;
        second.check(&[("GET k", "$v")]).await;
    });
}

#[test]
fn a_router_authenticates_with_its_token() {
    let (config, _dir) = with_password(Some("t0ken"));
    with_server(config, async |server| {
        let hello = |token: &str| server.hello.replace("  ", &format!(" {token} "));
        let exchange = [
            (&*server.hello, "-WRONGTOKEN"),
            (&hello("other"), "-WRONGTOKEN"),
            ("GET k", "-NOAUTH"),
            (&hello("t0ken"), super::WELCOME),
            ("SET k v", "+OK"),
        ];
        server.connect().await.check(&exchange).await;
    });
}
