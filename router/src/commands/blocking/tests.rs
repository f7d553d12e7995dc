use resp::commands::lookup;

use super::*;

const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const WAITING: Bytes = Bytes::from_static(b"+WAITING\r\n");

fn command(line: &str) -> Command {
    Command::new(&line.split(' ').collect::<Vec<_>>())
}

/// A command whose first attempt is in flight, and the time at which it started.
fn started(line: &str, timeout_ms: Option<u64>) -> (BlockingCommand, Instant) {
    let (command, now) = (command(line), Instant::now());
    let (spec, timeout) = (lookup(command.name()).unwrap(), timeout_ms.map(Duration::from_millis));
    let mut blocking = BlockingCommand::new(spec, &command, KeyHash::default(), timeout, now);
    assert_eq!(blocking.next_step(now, RETRY_TIMEOUT), Step::Send(Mode::First));
    (blocking, now)
}

#[test]
fn polls_only_peek_and_pop_once_there_is_something() {
    let (mut blocking, start) = started("BLPOP q 0", None);
    assert_eq!(blocking.on_reply(WAITING), None);
    let poll_at = start + POLL_INTERVAL;
    assert_eq!(blocking.next_step(start, RETRY_TIMEOUT), Step::Sleep(poll_at));
    assert_eq!(blocking.next_step(poll_at, RETRY_TIMEOUT), Step::Send(Mode::Peek));
    assert!(!blocking.writes(Mode::Peek) && blocking.writes(Mode::Retry));
    assert_eq!(blocking.on_reply("+READY\r\n".into()), None);
    assert_eq!(blocking.next_step(poll_at, RETRY_TIMEOUT), Step::Send(Mode::Retry));
    let unknown = Bytes::from("-ERR outcome unknown\r\n");
    assert_eq!(blocking.on_reply(unknown.clone()), Some(unknown));
}

#[test]
fn a_wake_up_that_overtakes_the_reply_is_kept() {
    let (mut blocking, start) = started("BLPOP q 0", None);
    blocking.hint(Hint::Woken);
    blocking.hint(Hint::Rerouted);
    blocking.on_reply(WAITING);
    assert_eq!(blocking.next_step(start, RETRY_TIMEOUT), Step::Send(Mode::Retry));
}

#[test]
fn the_timeout_ends_a_wait_even_during_an_outage() {
    let (mut blocking, start) = started("BLPOP q 0.5", Some(500));
    let deadline = start + Duration::from_millis(500);
    blocking.on_reply(WAITING);
    assert_eq!(blocking.next_step(start, RETRY_TIMEOUT), Step::Sleep(deadline));
    blocking.on_failure(WaitReason::Moved);
    assert_eq!(blocking.next_step(deadline, RETRY_TIMEOUT), Step::TimeOut);
}

#[test]
fn a_command_that_never_reached_its_shard_fails_only_if_it_has_a_timeout() {
    for timeout_ms in [Some(500), None] {
        let (mut blocking, start) = started("BLPOP q 0", timeout_ms);
        assert_eq!(blocking.on_reply("-TRYAGAIN unreachable\r\n".into()), None);
        let now = start + Duration::from_secs(1);
        assert_eq!(blocking.next_step(now, RETRY_TIMEOUT), Step::Sleep(now + BACKOFF.min()));
        match blocking.next_step(start + RETRY_TIMEOUT, RETRY_TIMEOUT) {
            Step::Fail(error) => assert!(timeout_ms.is_some() && error.starts_with("TRYAGAIN")),
            step => assert_eq!((timeout_ms, step), (None, Step::Send(Mode::First))),
        }
    }
}

#[test]
fn the_first_attempt_fixes_each_dollar() {
    let (mut blocking, _) = started("XREAD BLOCK 0 STREAMS $ b c $ 5 $", None);
    blocking.on_reply("+WAITING 7-1 0-0\r\n".into());
    assert_eq!(blocking.command, command("XREAD BLOCK 0 STREAMS $ b c 7-1 5 0-0"));
}

#[test]
fn peeks_follow_an_empty_transaction_until_every_shard_has_the_waiter() {
    let (mut blocking, start) = started("XREAD BLOCK 0 STREAMS a b 1 2", None);
    blocking.path = Path::Transaction;
    blocking.on_reply(WAITING);
    assert_eq!(blocking.next_step(start, RETRY_TIMEOUT), Step::Send(Mode::Peek));
    blocking.path = Path::Peeks;
    blocking.on_failure(WaitReason::Moved);
    blocking.on_reply(WAITING);
    let retry_at = start + BACKOFF.min();
    assert_eq!(blocking.next_step(start, RETRY_TIMEOUT), Step::Sleep(retry_at));
    assert_eq!(blocking.next_step(retry_at, RETRY_TIMEOUT), Step::Send(Mode::Peek));
}

#[test]
fn a_shard_peeks_only_at_its_own_keys() {
    for (line, indexes, expected) in [
        ("BRPOP a b c 5", &[0, 2][..], "BLPOP a c 0"),
        ("BLMOVE a b LEFT RIGHT 5", &[0], "BLPOP a 0"),
        ("BZMPOP 5 2 a b MAX COUNT 3", &[1], "BZMPOP 0 1 b MAX COUNT 3"),
        ("XREAD BLOCK 5 STREAMS a b c 1 2 3", &[0, 2], "XREAD BLOCK 5 STREAMS a c 1 3"),
    ] {
        assert_eq!(started(line, None).0.restricted_to(indexes), command(expected));
    }
}

#[test]
fn an_attempt_that_keeps_meeting_locks_becomes_a_transaction() {
    let (mut blocking, start) = started("BLPOP q 0", None);
    for _ in 0..MAX_LOCK_REFUSALS {
        assert!(!blocking.avoids_shard());
        blocking.on_failure(WaitReason::Locked);
        blocking.on_unlocked();
        assert_eq!(blocking.next_step(start, RETRY_TIMEOUT), Step::Send(Mode::First));
    }
    assert!(blocking.avoids_shard());
}
