//! Logins, and changes to the users file while clients are connected.

use resp::commands::Role;
use testkit::until;

use super::{Client, Cluster, SINGLE_PASSWORD, USERS, WRONGPASS, WireReplies as _, basic, request};

#[test]
fn a_connection_runs_as_the_user_who_last_logged_in() {
    let cluster = Cluster::start("--password-file password");
    let mut client = Client::connect(cluster.local.resp);
    client.check(&[
        ("HELLO 3 AUTH read pw-write", WRONGPASS),
        ("AUTH read pw-single", WRONGPASS),
        ("HELLO 3 AUTH read pw-read", "%7 "),
        ("ACL WHOAMI", "$4 read"),
        ("AUTH write wrong", WRONGPASS),
        ("SET k v", "-NOPERM"),
        ("AUTH pw-single", "+OK"),
        ("ACL WHOAMI", "$7 default"),
        ("FLUSHALL", "+OK"),
        ("AUTH write pw-write", "+OK"),
        ("FLUSHALL", "-NOPERM"),
        ("RESET", "+RESET"),
        ("GET k", "-NOAUTH"),
    ]);
    let any_name = ["", "nobody", "read"].map(|name| basic(&format!("{name}:{SINGLE_PASSWORD}")));
    for login in any_name.iter().chain([&format!("Bearer {SINGLE_PASSWORD}")]) {
        assert_eq!(
            request(cluster.local.http, login, "POST /pipeline", "PING\r\n").0,
            200,
            "{login}"
        );
    }
}

#[test]
fn default_has_the_rights_that_the_acl_commands_show_with_each_of_its_passwords() {
    let cluster = Cluster::start("--password-file password");
    let (mut admin, mut open) = (cluster.client(Role::Admin), cluster.log_in("pw-single").unwrap());
    // The SHA-256 of the single password.
    let hash = "#3eef91fe79b0537d4aeb0a1488b989ce764d9a7d9165a5ea7f58777dc29c0537";
    for (line, rights, may_flush) in [
        ("user default on >pw-own ~app:* +get", "~app:*", false),
        ("user default off", "~* &* +@all", true),
        ("default read pw-own", "-@write", false),
        ("# No line.", "~* &* +@all", true),
    ] {
        cluster.write("users", &format!("admin admin pw-admin\n{line}\n"));
        let mut listed =
            || admin.call("ACL LIST").split_once("user default ").unwrap().1.to_owned();
        // The rules of a reader start like those of an admin.
        until(line, || listed().contains(rights) && !(may_flush && listed().contains("-@write")));
        assert!(listed().starts_with("on ") && listed().contains(hash), "{}", listed());
        assert_eq!(admin.call("ACL DRYRUN default FLUSHALL") == "OK", may_flush, "{line}");
        let passwords =
            ["pw-single"].into_iter().chain(line.contains("pw-own").then_some("pw-own"));
        for password in passwords {
            assert_eq!(cluster.log_in(password).unwrap().call("FLUSHALL") == "OK", may_flush);
            let login = format!("Bearer {password}");
            let status = request(cluster.local.http, &login, "POST /pipeline", "PING\r\n").0;
            assert_eq!(status, if may_flush { 200 } else { 403 }, "{line}");
        }
        until("an open connection follows", || (open.call("FLUSHALL") == "OK") == may_flush);
    }
}

#[test]
fn a_connection_of_a_restricted_default_does_not_become_an_admin() {
    let users = "user default on ~app:* +get\n";
    let cluster = Cluster::with_users(users, 1, "--password-file password");
    let mut application = cluster.log_in("pw-single").unwrap();
    cluster.write("users", "user default off\n");
    application.expect_closed();
}

#[test]
fn passwords_are_changed_without_errors() {
    let cluster = Cluster::start("--password-file password");
    let mut removed = cluster.client(Role::Read);
    let mut open = vec![cluster.client(Role::Write), cluster.log_in("pw-single").expect("valid")];
    let works = |credentials: &str| {
        let status =
            request(cluster.local.http, &basic(&credentials.replace(' ', ":")), "GET /kv/k", "");
        status.0 == 404 && cluster.log_in(credentials).is_some()
    };
    let (old, new) = (["write pw-write", "default pw-single"], ["write pw-2", "default pw-3"]);

    cluster.write("users", "write write pw-write pw-2\ndefault admin pw-3\nread read x\n");
    until("the new passwords work", || {
        assert!(old.into_iter().all(works));
        new.into_iter().all(works)
    });
    open.extend(new.map(|credentials| cluster.log_in(credentials).expect("valid")));

    cluster.write("password", "pw-3");
    cluster.write("users", "write write pw-2\n");
    until("the old passwords are refused", || {
        assert!(new.into_iter().all(works));
        !old.into_iter().any(works)
    });
    // Its disconnection shows that the change has reached open connections.
    removed.expect_closed();
    open.iter_mut().for_each(|client| client.check(&[("SET k v", "+OK")]));
}

#[test]
fn removing_a_user_or_changing_a_role_applies_to_open_connections() {
    let cluster = Cluster::start("");
    let [mut reader, mut writer, mut admin] = Role::WITH_KEYS.map(|role| cluster.client(role));

    cluster.write("users", &format!("{USERS}other pw-misplaced read\n"));
    until("the error is logged", || cluster.local.output().contains("line 4: the second field"));
    let metrics = crate::http(cluster.local.http, "GET", "/metrics").unwrap();
    assert!(metrics.contains("\nringkv_router_users_reload_failed 1\n"), "{metrics}");
    cluster.client(Role::Write).check(&[("SET k v", "+OK")]);

    cluster.write("users", "read write pw-read\nwrite read pw-write\ndefault read pw-default\n");
    admin.expect_closed();
    until("the reader may write", || reader.call("SET k v") == "OK");
    until("the writer may not", || writer.call("SET k v").starts_with("-NOPERM"));
    assert!(cluster.log_in("admin pw-admin").is_none());
    let mut default = cluster.log_in("pw-default").expect("a valid login");
    default.check(&[("GET k", "$1 v"), ("SET k v", "-NOPERM")]);
    assert_eq!(request(cluster.local.http, "Bearer pw-default", "PUT /kv/k", "v").0, 403);

    cluster.write("users", "");
    [reader, writer, default].iter_mut().for_each(Client::expect_closed);
    Client::connect(cluster.local.resp).check(&[("GET k", "-NOAUTH")]);
    let output = cluster.local.output();
    assert!(!output.contains("pw-"), "{output}");
}

#[test]
fn lowering_a_role_ends_a_blocked_pop() {
    let cluster = Cluster::start("");
    let mut admin = cluster.client(Role::Admin);
    let mut worker = cluster.client(Role::Write);
    worker.send_all(["BLPOP jobs 0"]);
    until("the worker waits", || admin.call("INFO clients").contains("blocked_clients:1"));
    cluster.write("users", &USERS.replace("write write", "write read"));
    let reply = worker.reply();
    assert!(reply.starts_with("-NOPERM"), "{reply}");
    admin.check(&[("RPUSH jobs job", ":1"), ("LLEN jobs", ":1")]);
}

#[test]
fn a_mistake_in_one_line_keeps_only_its_own_user_as_it_was() {
    let cluster = Cluster::start("--password-file password");
    let [mut removed, mut mistyped, mut demoted] = Role::WITH_KEYS.map(|role| cluster.client(role));
    let status = || {
        let url = format!("http://127.0.0.1:{}", cluster.local.http);
        let mut status = crate::command(&format!("status --url {url} --password-file password"));
        status.current_dir(cluster.dir.path()).output().expect("runs").status.code()
    };
    assert_eq!(status(), Some(0));

    cluster.write("users", "write raed pw-write\nadmin read pw-admin\nuser new on +@raed\n");
    removed.expect_closed();
    until("the admin is a reader", || demoted.call("SET k v").starts_with("-NOPERM"));
    mistyped.check(&[("SET k v", "+OK")]);
    until("both lines are logged", || cluster.local.output().contains("Also line 3: Unknown"));
    until("the status fails", || status() == Some(1));

    cluster.write("users", "write read pw-write\n");
    until("the status succeeds", || status() == Some(0));
}
