use std::time::Duration;

use super::{command, encoded};
use crate::commands::lookup;
use crate::redis::connection::monitor::{MAX_ARGUMENT_BYTES, MAX_LINE_BYTES};
use crate::redis::latency::MAX_SAMPLES;
use crate::redis::{LatencyMonitor, PasswordCheck, Reply, Session};
use crate::{Command, Protocol};

fn session() -> Session {
    Session::new(7, "10.0.0.1:5000".into(), String::new(), 0)
}

/// What monitors see of a command, without the start of each line.
fn monitored(session: &Session, command: &Command) -> String {
    let lines: String = session.monitor_lines(command, 1_005).collect();
    lines.replace("+1.005000 [0 10.0.0.1:5000] ", "").trim_end().replace("\r\n", "; ")
}

#[test]
fn monitors_see_no_secrets_and_no_rejected_commands() {
    for (line, expected) in [
        (r#"set k "a\"'\\\r\n\a\xff""#, r#""set" "k" "a\"'\\\r\n\a\xff""#),
        ("auth secret", r#""auth" "(redacted)""#),
        ("HELLO 3 auth me secret", r#""HELLO" "3" "auth" "(redacted)" "(redacted)""#),
        ("GET auth", r#""GET" "auth""#),
        ("ATUH secret", ""),
        ("GET", ""),
        ("CONFIG SET requirepass secret", ""),
        ("ACL SETUSER me >secret", ""),
        ("RINGKV.HELLO 1 ROUTER a b", ""),
    ] {
        assert_eq!(monitored(&session(), &command(line)), expected, "{line}");
    }
    assert_eq!(monitored(&session().locked(), &command("GET k")), "");
}

#[test]
fn monitors_see_a_transaction_with_its_exec() {
    let mut session = session();
    let multi = lookup(b"multi").unwrap().id;
    session.execute(multi, &command("MULTI"), 0, |_, _| PasswordCheck::Incorrect).unwrap();
    assert_eq!(monitored(&session, &command("GET k")), "");
    session.intercept(&command("GET k"));
    assert_eq!(monitored(&session, &command("DISCARD")), r#""DISCARD""#);
    assert_eq!(monitored(&session, &command("EXEC")), r#""GET" "k"; "EXEC""#);
}

#[test]
fn long_commands_are_truncated_for_monitors() {
    let long = "x".repeat(MAX_ARGUMENT_BYTES + 3);
    let line = monitored(&session(), &Command::new(&[["DEL"].as_slice(), &[&*long; 99]].concat()));
    assert!(line.contains("x... (3 more bytes)\" ") && line.ends_with(" more arguments)\""));
    assert!(line.len() < MAX_LINE_BYTES + 2 * MAX_ARGUMENT_BYTES);
}

#[test]
fn latency_keeps_the_worst_sample_of_each_recent_second() {
    let mut monitor = LatencyMonitor::default();
    let last = MAX_SAMPLES as u64;
    let samples = (1..=last).map(|second| (second, 10));
    for (second, ms) in [(0, 99)].into_iter().chain(samples).chain([(last, 30), (last, 20)]) {
        monitor.record(Duration::from_secs(second), Duration::from_millis(ms));
    }
    for (line, expected) in [
        ("LATENCY LATEST", "*1 *4 $7 command :160 :30 :99"),
        ("LATENCY HISTORY command", "*160 *2 :1 :10 "),
        ("LATENCY HISTORY fork", "*0"),
        ("LATENCY HISTORY", "-ERR wrong number of arguments for 'latency|history'"),
        ("LATENCY GRAPH command", "-ERR unknown subcommand"),
        ("LATENCY RESET fork", ":0"),
        ("LATENCY RESET", ":1"),
        ("LATENCY LATEST", "*0"),
    ] {
        let reply = monitor.execute(&command(line), &[]).unwrap_or_else(Reply::Error);
        let reply = encoded(&reply, Protocol::Resp2);
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}
