use std::time::Duration;

use resp::Command;
use router_protocol::RequestContext;

use super::*;

fn range(start: u128, last: u128) -> RingRange {
    RingRange::new(Point(start), Point(last)).expect("a range")
}

fn frame() -> Bytes {
    Command::new(&["PING"]).into_raw()
}

struct Case {
    queue: Queue<()>,
    now: Instant,
}

impl Case {
    fn new() -> Self {
        let now = Instant::now();
        Self { queue: Queue::new(now), now }
    }

    fn push(&mut self, n: usize) {
        for _ in 0..n {
            self.queue.push(&frame(), None, true, self.now);
        }
    }

    /// Receives one reply, which optionally refuses a range.
    fn on_reply(&mut self, refused: Option<RingRange>) {
        let number = self.queue.pop().expect("a pending request").number;
        if let Some(range) = refused {
            self.queue.refused(range, number);
        }
    }

    /// Resumes ranges and returns how many resume commands were queued.
    fn resumed(&mut self) -> usize {
        let before = self.queue.n_queued;
        self.queue.resume(self.now);
        usize::try_from(self.queue.n_queued - before).expect("few")
    }
}

#[test]
fn a_range_stays_refused_until_earlier_requests_have_replies() {
    let mut case = Case::new();
    case.push(3);
    case.on_reply(Some(range(10, 20)));
    assert!(case.queue.refuses_point(Point(10)) && case.queue.refuses_point(Point(20)));
    assert!(!case.queue.refuses_point(Point(9)) && !case.queue.refuses_point(Point(21)));
    assert!(case.queue.refuses_range(&range(0, 10)) && !case.queue.refuses_range(&range(21, 30)));
    assert_eq!(case.resumed(), 0);
    // This request predates the refusal, so its own refusal adds no barrier.
    case.on_reply(Some(range(10, 20)));
    // A request for another range, sent after the refusal, does not delay the resume.
    case.push(1);
    assert_eq!(case.resumed(), 0);
    case.on_reply(None);
    assert_eq!(case.resumed(), 1);
    assert!(!case.queue.refuses_point(Point(10)));
    assert_eq!(case.resumed(), 0);
}

#[test]
fn a_refusal_after_resuming_applies_again() {
    let mut case = Case::new();
    case.push(1);
    case.on_reply(Some(range(10, 20)));
    assert_eq!(case.resumed(), 1);
    case.push(1);
    case.on_reply(None);
    case.on_reply(Some(range(10, 20)));
    assert!(case.queue.refuses_point(Point(15)));
    assert_eq!(case.resumed(), 1);
}

#[test]
fn each_refused_range_has_its_own_barrier() {
    let mut case = Case::new();
    case.push(2);
    case.on_reply(Some(range(10, 20)));
    case.push(1);
    case.on_reply(Some(range(10, 30)));
    assert_eq!(case.resumed(), 1, "only the first range must be resumed");
    assert!(case.queue.refuses_point(Point(15)), "the second range still covers it");
    case.on_reply(None);
    assert_eq!(case.resumed(), 1);
    assert!(!case.queue.refuses_point(Point(15)));
}

#[test]
fn fully_written_requests_may_have_been_applied() {
    let mut case = Case::new();
    case.push(3);
    let len = frame().len();
    case.queue.write(case.now, |output| output.advance(2 * len - 1));
    let lost = case.queue.take_lost(case.now);
    assert_eq!((lost.sent.len(), lost.unsent.len()), (1, 2));
    assert!(case.queue.is_empty());
    case.push(1);
    assert_eq!(case.queue.output().len(), len);
    case.queue.write(case.now, |output| output.advance(len));
    let lost = case.queue.take_lost(case.now);
    assert_eq!((lost.sent.len(), lost.unsent.len()), (1, 0));
}

#[test]
fn requests_pending_at_bye_were_not_applied() {
    let mut case = Case::new();
    case.push(3);
    case.queue.write(case.now, |output| output.advance(2 * frame().len()));
    case.on_reply(None);
    case.queue.on_bye();
    assert!(case.queue.has_received_bye());
    let lost = case.queue.take_lost(case.now);
    assert_eq!((lost.sent.len(), lost.unsent.len()), (0, 2));
    assert!(!case.queue.has_received_bye(), "the queue is reset for the next connection");
}

#[test]
fn requests_expire_while_disconnected() {
    let mut case = Case::new();
    case.push(2);
    let begin = case.now;
    case.now += Duration::from_secs(1);
    case.push(1);
    assert_eq!(case.queue.expire(begin).len(), 2);
    assert_eq!(case.queue.expire(begin).len(), 0);
    assert_eq!(case.queue.output().len(), frame().len());
    assert_eq!(case.queue.silent_since(), Some(begin));
    case.queue.write(case.now, |output| output.advance(frame().len()));
    assert_eq!(case.queue.silent_since(), Some(case.now));
    case.on_reply(None);
    assert_eq!(case.queue.silent_since(), None);
}

#[test]
fn sending_later_requests_does_not_extend_the_reply_timeout() {
    let mut case = Case::new();
    let len = frame().len();
    let seconds = |case: &Case, n| case.now + Duration::from_secs(n);
    case.push(2);
    let (first, second, third) = (seconds(&case, 1), seconds(&case, 2), seconds(&case, 3));
    case.queue.write(first, |output| output.advance(len - 1));
    assert_eq!(case.queue.silent_since(), Some(first));
    case.queue.write(second, |output| output.advance(1));
    case.queue.write(third, |output| output.advance(len));
    assert_eq!(case.queue.silent_since(), Some(second));
    case.queue.made_progress(third);
    assert_eq!(case.queue.silent_since(), Some(third));
}

#[test]
fn a_reply_that_overtakes_does_not_count_towards_a_barrier() {
    let mut case = Case::new();
    case.push(2);
    case.on_reply(Some(range(10, 20)));
    case.push(2);
    case.queue.on_overtaking(Answered::Position(2));
    assert_eq!(case.queue.pop().map(|request| request.number), Some(3));
    assert_eq!(case.resumed(), 0);
    assert_eq!(case.queue.pop().map(|request| request.number), Some(1));
    assert_eq!(case.resumed(), 1);
    case.queue.on_overtaking(Answered::Position(2));
    assert!(case.queue.pop().is_none(), "only two requests are pending");
}

#[test]
fn a_reply_answers_the_request_with_its_number_or_else_the_lowest() {
    let mut case = Case::new();
    case.push(4);
    let answered = [Some(2), Some(3), None, Some(2), Some(4), Some(1)].map(|number| {
        number.into_iter().for_each(|number| case.queue.on_overtaking(Answered::Number(number)));
        case.queue.pop().map(|request| request.number)
    });
    assert_eq!(answered, [Some(2), Some(3), Some(0), None, None, Some(1)]);
}

#[test]
fn a_session_counts_from_the_reply_to_its_opening_until_the_connection_is_lost() {
    let (mut case, id) = (Case::new(), SessionId(7));
    let mut session = RouterSession::new(id);
    case.queue.on_connected(1, Some(session), case.now);
    assert_eq!(case.queue.session(), None);
    assert!(case.queue.acknowledge(case.now));
    assert_eq!(case.queue.session(), None);
    case.on_reply(None);
    assert_eq!(case.queue.session(), Some(id));
    assert_eq!(case.queue.take_lost(case.now).session, Some(id));
    assert_eq!(case.queue.session(), None);
    session.acknowledge(1, 1);
    case.push(1);
    case.queue.on_connected(2, Some(session), case.now);
    assert_eq!(case.queue.session(), Some(id));
}

#[test]
fn acknowledgements_continue_while_a_request_is_parked_but_never_cover_it() {
    let mut case = Case::new();
    case.queue.on_connected(1, Some(RouterSession::new(SessionId(7))), case.now);
    case.push(1);
    for number in 2..5 {
        case.queue.write(case.now, Output::take);
        assert!(case.queue.acknowledge(case.now));
        let sent = Command::parse(&case.queue.write(case.now, Output::take)).expect("a command");
        let sent = receipts::Acknowledgement::parse(&sent).expect("an acknowledgement");
        assert_eq!((sent.number, sent.unanswered), (number, 1));
        case.queue.on_overtaking(Answered::Number(number));
        case.on_reply(None);
    }
    case.queue.write(case.now, Output::take);
    let lost = case.queue.take_lost(case.now);
    assert_eq!(Vec::from_iter(lost.sent.iter().map(|request| request.number)), [1]);
}

const INDEPENDENT: Header =
    Header { is_independent: true, ..Header::new(RequestContext::anonymous(0)) };

#[test]
fn a_header_expires_with_its_request() {
    let mut case = Case::new();
    for _ in 0..2 {
        case.queue.push_request((&INDEPENDENT, &frame()), None, true, case.now);
    }
    assert_eq!(case.queue.output().len(), 2 * (router_protocol::HEADER_BYTES + frame().len()));
    assert_eq!(case.queue.expire(case.now).len(), 2);
    assert!(case.queue.output().is_empty());
}

#[test]
fn removing_a_request_leaves_the_others_to_be_sent() {
    let mut case = Case::new();
    let frames = ["a", "bb", "ccc"].map(|key| Command::new(&["INCR", key]).into_raw());
    for frame in &frames {
        case.queue.push_request((&INDEPENDENT, frame), None, true, case.now);
    }
    assert_eq!(case.queue.remove(|request| request.number == 1).len(), 1);
    let sent = case.queue.write(case.now, Output::take);
    let header = INDEPENDENT.encode();
    assert_eq!(sent, [&header[..], &frames[0], &header, &frames[2]].concat());
    assert_eq!(case.queue.take_lost(case.now).sent.len(), 2);
}
