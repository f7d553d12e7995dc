use super::{command, encoded};
use crate::commands::{Rights, Role, lookup};
use crate::redis::{
    Origin, PasswordCheck, Reply, Session, Unlisted, User, WatchedKey, limits_before_auth,
};
use crate::{Command, CommandDecoder, Decoded, Limits, Protocol};

const NOAUTH: &str = "-NOAUTH Authentication required.";
const NOAUTH_IN_HELLO: &str = "-NOAUTH HELLO must be called with";
const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";

fn session() -> Session {
    Session::new(7, "10.0.0.1:5000".into(), "10.0.0.2:6379".into(), 1_000)
}

fn password(name: &[u8], given: &[u8]) -> PasswordCheck {
    match (name, given) {
        (b"default", b"secret") => PasswordCheck::Correct(User::default()),
        (b"ann", b"hers") => PasswordCheck::Correct(User {
            id: User::id_of(b"ann"),
            name: "ann".into(),
            rights: Rights::of(Role::Read),
            origin: Origin::File,
        }),
        (b"default", b"unreadable") => PasswordCheck::Unavailable,
        _ => PasswordCheck::Incorrect,
    }
}

/// Handles a command as a server would. Returns the reply and whether the connection closes.
fn respond(session: &mut Session, line: &str) -> (String, bool) {
    let command = command(line);
    let (reply, closes) = match lookup(command.name()) {
        _ if session.is_restricted()
            && let Some(reply) = session.intercept(&command) =>
        {
            (reply, false)
        }
        Some(spec) => {
            let reply = session.execute(spec.id, &command, 61_000, password);
            (reply.unwrap_or_else(Reply::Error), false)
        }
        None => match session.handle_unlisted(&command) {
            Unlisted::Reply(reply) => (reply, false),
            Unlisted::Close(reply) => (reply, true),
        },
    };
    (encoded(&reply, session.protocol()), closes)
}

/// Sends the commands in order on one connection, and checks the prefix of each reply.
#[track_caller]
fn check(session: &mut Session, exchange: &[(&str, &str)]) {
    for (line, expected) in exchange {
        let (reply, closes) = respond(session, line);
        assert!(reply.starts_with(expected) && !closes, "{line}: {reply}");
    }
}

#[test]
fn basic_commands() {
    check(
        &mut session(),
        &[
            ("PING", "+PONG"),
            ("PING hello", "$5 hello"),
            ("PING a b", "-ERR wrong number of arguments for 'ping' command"),
            ("ECHO hello", "$5 hello"),
            ("QUIT", "+OK"),
            ("READONLY", "+OK"),
            ("READWRITE", "+OK"),
            ("SELECT 0", "+OK"),
            ("SELECT 15", "+OK"),
            ("SELECT 16", "-ERR DB index is out of range"),
            ("SELECT 2147483648", "-ERR value is out of range, value must between -2147483648 and"),
            ("SELECT x", "-ERR value is not an integer or out of range"),
            ("AUTH default secret", "+OK"),
            ("AUTH secret", "-ERR AUTH <password> called without any password configured"),
            ("AUTH other secret", WRONGPASS),
        ],
    );
}

#[test]
fn client_metadata_is_stored_and_reset_clears_the_name() {
    let mut session = session();
    check(
        &mut session,
        &[
            ("CLIENT ID", ":7"),
            ("CLIENT GETNAME", "$-1"),
            ("CLIENT SETNAME me", "+OK"),
            ("CLIENT GETNAME", "$2 me"),
            ("CLIENT SETINFO lib-name tester", "+OK"),
            ("CLIENT SETINFO LIB-VER 1.2", "+OK"),
            ("CLIENT SETINFO other x", "-ERR Unrecognized option 'other'"),
            (
                "CLIENT SETNAME \"a b\"",
                "-ERR Client names cannot contain spaces, newlines or special",
            ),
        ],
    );
    let (info, _) = respond(&mut session, "CLIENT INFO");
    let expected = "id=7 addr=10.0.0.1:5000 laddr=10.0.0.2:6379 fd=-1 name=me age=60 idle=0 \
                    flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 watch=0 qbuf=0 qbuf-free=0 \
                    argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r \
                    cmd=client user=default redir=-1 resp=2 lib-name=tester lib-ver=1.2";
    assert!(info.contains(expected), "{info}");
    check(
        &mut session,
        &[
            ("RESET", "+RESET"),
            ("CLIENT GETNAME", "$-1"),
            ("CLIENT GETNAME x", "-ERR wrong number of arguments for 'client|getname' command"),
            ("CLIENT KILL x", "-ERR unknown subcommand 'KILL'. Try CLIENT HELP."),
            ("CLIENT REPLY OFF", "-ERR syntax error"),
        ],
    );
}

#[test]
fn a_failed_hello_changes_nothing() {
    for (mut session, lines) in [
        (session(), &["HELLO 4", "HELLO x", "HELLO 3 SETNAME", "HELLO 3 WHAT"][..]),
        (session(), &["HELLO 3 AUTH other secret", "HELLO 3 SETNAME \"a b\""]),
        (session().locked(), &["HELLO 3 AUTH default secret SETNAME \"a b\""]),
    ] {
        let was_locked = session.is_locked();
        for line in lines {
            check(&mut session, &[(line, "-")]);
            assert_eq!((session.protocol(), session.is_locked()), (Protocol::Resp2, was_locked));
        }
        check(&mut session, &[("HELLO 3 AUTH default secret SETNAME me", "%7 $6 server $5 redis")]);
        assert_eq!((session.protocol(), session.is_locked()), (Protocol::Resp3, false));
        check(&mut session, &[("CLIENT GETNAME", "$2 me"), ("HELLO 2", "*14")]);
    }
}

#[test]
fn commands_require_authentication() {
    check(
        &mut session().locked(),
        &[
            ("PING", NOAUTH),
            ("CLIENT ID", NOAUTH),
            ("MULTI", NOAUTH),
            ("HELLO", NOAUTH_IN_HELLO),
            ("HELLO 3 SETNAME me", NOAUTH_IN_HELLO),
            ("AUTH wrong", WRONGPASS),
            ("AUTH other secret", WRONGPASS),
            ("AUTH default wrong", WRONGPASS),
            ("HELLO 3 AUTH default wrong", WRONGPASS),
            ("AUTH unreadable", "-ERR the password cannot be checked now; see the server log"),
            ("AUTH a b c", "-ERR syntax error"),
            ("QUIT", "+OK"),
            ("RESET", "+RESET"),
            ("PING", NOAUTH),
            ("AUTH secret", "+OK"),
            ("PING", "+PONG"),
            ("AUTH wrong", WRONGPASS),
            ("PING", "+PONG"),
            ("RESET", "+RESET"),
            ("PING", NOAUTH),
            ("AUTH default secret", "+OK"),
            ("PING", "+PONG"),
        ],
    );
}

#[test]
fn a_transaction_is_aborted_by_a_forbidden_command_or_a_lowered_role() {
    let mut session = session().locked();
    let noperm = "-NOPERM this user has no permissions to run the 'set' command; it needs the role \
                  write";
    check(&mut session, &[("AUTH ann hers", "+OK"), ("AUTH default wrong", WRONGPASS)]);
    assert!(respond(&mut session, "CLIENT INFO").0.contains(" user=ann "));
    check(&mut session, &[("MULTI", "+OK"), ("SET k v", noperm), ("GET k", "+QUEUED")]);
    assert!(session.end_transaction(&command("EXEC")).is_none());
    check(&mut session, &[("EXEC", "-EXECABORT")]);
    for (role, is_kept) in [(Role::Admin, true), (Role::Write, true), (Role::Read, false)] {
        session.set_rights(Rights::of(Role::Write));
        check(&mut session, &[("MULTI", "+OK"), ("SET k v", "+QUEUED")]);
        session.set_rights(Rights::of(role));
        assert_eq!(session.end_transaction(&command("EXEC")).is_some(), is_kept, "{role}");
    }
    check(&mut session, &[("RESET", "+RESET"), ("PING", NOAUTH)]);
    assert_eq!(session.user(), None);
    assert!(!session.rights().allows(0));
}

#[test]
fn a_transaction_is_aborted_when_its_user_loses_the_right_to_a_command() {
    let rights = |list: &[u8]| Rights::confined(Role::Write, list.iter().copied().collect());
    let all = || Rights::of(Role::Write);
    for (before, after, is_kept) in [
        (rights(&[0]), rights(&[0, 1]), true),
        (rights(&[0]), all(), true),
        (all(), rights(&[0]), true),
        (rights(&[0, 1]), rights(&[1, 2]), false),
        (all(), Rights::of(Role::Read), false),
    ] {
        let mut session = session().locked();
        check(&mut session, &[("AUTH ann hers", "+OK")]);
        session.set_rights(before.clone());
        check(&mut session, &[("MULTI", "+OK"), ("SET k v", "+QUEUED")]);
        session.set_rights(after.clone());
        let transaction = session.end_transaction(&command("EXEC"));
        assert_eq!(transaction.is_some(), is_kept, "{before} to {after}");
    }
}

#[test]
fn unauthenticated_clients_have_lower_limits() {
    let before = limits_before_auth(Limits::default());
    assert_eq!((before.max_args, before.max_bulk_bytes), (16, 16 << 10));
    let small =
        Limits { max_args: 3, max_bulk_bytes: 5, max_command_bytes: 99, ..Limits::default() };
    assert_eq!(limits_before_auth(small), small);
}

#[test]
fn the_step_of_a_transaction_is_limited_only_as_a_whole() {
    let limits = limits_before_auth(Limits::default());
    for (n_bytes, is_accepted) in [(2 * limits.max_bulk_bytes, true), (512 << 10, false)] {
        let step = Command::new(&["RINGKV.TXN", &"x".repeat(n_bytes)]);
        let decoded = CommandDecoder::new(limits).decode(&mut step.raw()[..].into()).unwrap();
        assert_eq!(matches!(decoded, Some(Decoded::Command(_))), is_accepted);
    }
}

#[test]
fn exec_returns_the_queued_transaction() {
    let mut session = session();
    let watched = |version| [WatchedKey { key: "k".into(), version, database: Some(0) }];
    assert_eq!(session.watch(watched(7)), Reply::Ok);
    assert_eq!(session.watch(watched(8)), Reply::Ok, "the first version is kept");
    check(
        &mut session,
        &[
            ("multi", "+OK"),
            ("SET k v", "+QUEUED"),
            ("PING", "+QUEUED"),
            ("UNWATCH", "+QUEUED"),
            ("MULTI", "-ERR MULTI calls can not be nested"),
            ("WATCH k", "-ERR WATCH inside MULTI is not allowed"),
        ],
    );
    assert_eq!(session.queued_bytes(), 59);
    assert!(session.end_transaction(&command("GET k")).is_none());
    let transaction = session.end_transaction(&command("exec")).unwrap();
    assert_eq!(transaction.watched, watched(7));
    assert_eq!(transaction.commands, ["SET k v", "PING", "UNWATCH"].map(command));
    assert_eq!(session.queued_bytes(), 0);
    check(&mut session, &[("PING", "+PONG"), ("EXEC", "-ERR EXEC without MULTI")]);
    session.watch(watched(9));
    check(&mut session, &[("EXEC", "-ERR EXEC without MULTI"), ("MULTI", "+OK")]);
    assert_eq!(session.end_transaction(&command("EXEC")).unwrap().watched, watched(9));
}

#[test]
fn a_rejected_command_aborts_the_transaction() {
    for refused in ["SWAPDB 0 1", "GET", "FLUSHALL", "HELLO 3", "FLUSHDB", "RINGKV.RESUME 0 1"] {
        let mut session = session();
        check(&mut session, &[("MULTI", "+OK"), ("SET k v", "+QUEUED"), (refused, "-ERR ")]);
        assert!(session.end_transaction(&command("EXEC")).is_none());
        check(
            &mut session,
            &[("SET k v", "+QUEUED"), ("EXEC", "-EXECABORT"), ("EXEC", "-ERR EXEC without")],
        );
    }
    let mut unread = session();
    check(&mut unread, &[("MULTI", "+OK"), ("SET k v", "+QUEUED")]);
    unread.reject_command();
    check(&mut unread, &[("EXEC", "-EXECABORT")]);
    unread.reject_command();
    check(
        &mut unread,
        &[
            ("UNWATCH", "+OK"),
            ("MULTI", "+OK"),
            ("DISCARD", "+OK"),
            ("DISCARD", "-ERR DISCARD without MULTI"),
            ("MULTI", "+OK"),
            ("RESET", "+RESET"),
            ("PING", "+PONG"),
        ],
    );
}

#[test]
fn a_transaction_is_bounded() {
    let long = "v".repeat(1 << 20);
    for (mut session, n_taken) in [(session(), 63), (session().without_transaction_limit(), 65)] {
        let command = Command::new(&["SET", "k", &long]);
        check(&mut session, &[("MULTI", "+OK")]);
        let is_queued = |_: &_| session.intercept(&command) == Some(Reply::Simple("QUEUED"));
        assert_eq!((0..65).take_while(is_queued).count(), n_taken);
        assert_eq!(session.end_transaction(&Command::new(&["EXEC"])).is_some(), n_taken == 65);
    }
    let watched = |n: u32| WatchedKey::new(n.to_string().into(), 1);
    let mut session = session();
    assert_eq!(session.watch((0..4_096).map(watched)), Reply::Ok);
    assert!(matches!(session.watch([watched(4_096)]), Reply::Error(_)));
    assert_eq!(session.watch([watched(7)]), Reply::Ok, "the key is already watched");
}

#[test]
fn http_requests_close_the_connection() {
    for line in ["POST / HTTP/1.1", "post /", "Host: localhost:6379", "HOST:"] {
        for mut session in [session(), session().locked()] {
            let (text, closes) = respond(&mut session, line);
            assert!(closes && text.contains("not HTTP"), "{line}: {text}");
        }
    }
}

#[test]
fn a_malformed_subcommand_discards_its_transaction() {
    for (line, error) in [
        ("XGROUP CREATE s", "-ERR wrong number of arguments for 'xgroup|create' command"),
        ("XINFO GROUPS s more", "-ERR wrong number of arguments for 'xinfo|groups' command"),
        ("OBJECT SIZE k", "-ERR unknown subcommand 'SIZE'. Try OBJECT HELP."),
    ] {
        let mut session = Session::new(7, String::new(), String::new(), 0);
        check(&mut session, &[("MULTI", "+OK"), ("XINFO STREAM s FULL", "+QUEUED"), (line, error)]);
        assert!(session.end_transaction(&command("EXEC")).is_none(), "{line}");
    }
}
