//! Pure. Fuzzes the messages and the stored records of transactions across shards.

use std::time::Duration;

use bytes::Bytes;
use resp::Command;
use ring::ClusterVersion;
use store::VoteLog;
use transactions::forwarding::Message;
use transactions::units::Step;
use transactions::{Limits, Participant, Request, Response, Stored, take_nominations};

const NEWEST: ClusterVersion = ClusterVersion::NEWEST;

/// Decodes the input as each of them. Whatever decodes must survive a round trip.
pub(crate) fn round_trip(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Some((id, request)) = Request::decode(&bytes) {
        let payload =
            Command::parse(&request.encode(id, NEWEST)).and_then(|command| command.arg_bytes(1));
        assert_eq!(payload.as_ref().and_then(Request::decode), Some((id, request)));
    }
    if let Some((id, step)) = Step::decode(&bytes) {
        let payload = Command::parse(&step.encode(id)).and_then(|command| command.arg_bytes(1));
        assert_eq!(payload.as_ref().and_then(Step::decode), Some((id, step)));
    }
    load_votes(&bytes);
    if let Some(message) = Message::decode(&bytes) {
        assert_eq!(Message::decode(&message.encode(NEWEST)), Some(message));
    }
    let mut rest = bytes.clone();
    if let Some(response) = take_nominations(&mut rest).and_then(|_| Response::decode(&rest)) {
        assert_eq!(Response::decode(&response.encode()), Some(response));
    }
    if let Some(stored) = Stored::decode(&bytes) {
        assert_eq!(Stored::decode(&stored.encode()), Some(stored));
    }
}

/// Loads the input as a segment of the log of votes. Every unit in it must be recoverable.
fn load_votes(segment: &Bytes) {
    let log = &mut VoteLog::load(&[Some(segment.clone())]);
    let mut participant = Participant::<()>::new(Limits { lock_bytes: 0, intent_bytes: 0 });
    participant.load_votes(log, Duration::ZERO);
    let reports = participant.abandoned_units(log, transactions::ABANDONED_AFTER, |_| false);
    assert!(reports.iter().all(|report| participant.query(log, report.id).is_some()));
}
