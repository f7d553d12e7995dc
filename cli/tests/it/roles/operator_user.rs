//! What administration relies on while a users file restricts `default`.

use std::fs;

use shard_api::users_digest;
use testkit::until;

use super::{Cluster, SINGLE_PASSWORD, USERS, basic, request};
use crate::{PROGRAM, isolated};

#[test]
fn a_router_reports_its_users_file_only_to_the_token() {
    let cluster = Cluster::start("--password-file password");
    let token = fs::read_to_string(cluster.dir.path().join("data/cluster.token")).expect("a token");
    let ask = |login: &str| request(cluster.local.http, login, "GET /admin/v1/users", "");
    let has_loaded = |users: &str| {
        ask(&format!("Bearer {}", token.trim())).1.contains(&users_digest(users.as_bytes()))
    };
    assert!(has_loaded(USERS));
    for login in [format!("Bearer {SINGLE_PASSWORD}"), basic("admin:pw-admin")] {
        assert_eq!(ask(&login).0, 401);
    }
    for users in ["read read pw-read\n", "read read pw-read\n# Only a comment is new.\n"] {
        cluster.write("users", users);
        until("the router reports the edit", || has_loaded(users));
        assert!(cluster.log_in("admin pw-admin").is_none());
    }
}

#[test]
fn a_command_that_the_single_password_may_not_run_names_the_remedy() {
    let users = format!("{USERS}user default on >pw-default ~app:* +get\n");
    let cluster = Cluster::with_users(&users, 1, "--password-file password");
    cluster.write("admin", "pw-admin");
    let run = |line: &str, login: &str| {
        let line = format!("{line} {login} --url 127.0.0.1:{}", cluster.local.http);
        let mut program = isolated(PROGRAM);
        let output = program.args(line.split(' ')).current_dir(&cluster.dir).output();
        let output = output.expect("runs");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(run("health --wait 60", "--password-file password").0);
    for line in ["status", "backup saved", "restore saved", "export dump.rdb", "scale 1"] {
        let (has_succeeded, error) = run(line, "--password-file password");
        assert!(!has_succeeded && error.contains("--user"), "{line}: {error}");
        let (has_succeeded, error) = run(line, "--user admin --password-file admin");
        assert!(has_succeeded, "{line}: {error}");
    }
}
