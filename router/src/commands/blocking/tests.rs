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
    let mut blocking = BlockingCommand::new(spec, &command, Point::MIN, timeout, now);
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
