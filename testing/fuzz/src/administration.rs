//! Pure. Fuzzes a shard's administration API with one JSON request per line. After any sequence of
//! requests, the shard's decisions must satisfy the invariants and survive a JSON round trip.

use handoff::invariants::{epoch_monotone, one_handoff};
use handoff::{
    ClusterId, Decisions, HandoffTerms, Incarnation, MAX_TERM, OwnershipError, Shard, SourceEvent,
    SourceEventData, TargetEvent, TargetEventData,
};
use ring::MAX_EPOCH;
use serde::de::DeserializeOwned;
use shard_api::{Change, Request};

const CLUSTER: ClusterId = ClusterId(0xc1);
/// Limits the run time, because each request clones all decisions.
const MAX_REQUESTS: usize = 64;

pub(crate) fn requests(input: &[u8]) {
    let shard = Shard { name: "kv-0".to_owned(), incarnation: Incarnation(0x100) };
    let mut decisions = Decisions::new(CLUSTER, shard);
    for raw in input.split(|byte| *byte == b'\n').take(MAX_REQUESTS) {
        let before = decisions.clone();
        let result = line(&mut decisions, raw);
        if let Err(error) = result.unwrap_or(Ok(())) {
            assert!(!error.to_string().is_empty());
            assert_eq!(decisions.owned(), before.owned(), "a refusal must not change ownership");
        }
        assert!(decisions.term() <= MAX_TERM && decisions.highest_epoch() <= MAX_EPOCH);
        assert_eq!(epoch_monotone(&before, &decisions), Ok(()));
        assert_eq!(one_handoff(&decisions), Ok(()));
    }
    decisions.take_changed();
    let json = serde_json::to_vec(&decisions).expect("decisions are JSON");
    let mut reparsed: Decisions =
        serde_json::from_slice(&json).expect("serialized decisions can be parsed");
    reparsed.take_changed();
    assert_eq!(reparsed, decisions);
}

/// Applies one line of input. Returns `None` if the line is neither a request nor an event.
fn line(decisions: &mut Decisions, line: &[u8]) -> Option<Result<(), OwnershipError>> {
    // `event N` applies the Nth source or target event to the handoff with the highest ID.
    if let Some(number) = line.strip_prefix(b"event ") {
        return read(number).map(|number| event(decisions, number));
    }
    read(line).map(|raw| request(decisions, raw))
}

fn request(decisions: &mut Decisions, request: Request) -> Result<(), OwnershipError> {
    decisions.accept_header(request.header())?;
    match request.change {
        Change::Term | Change::Peers(_) => Ok(()),
        Change::Ring(document) => decisions.record_ring(document).map(drop),
        Change::Grant { ranges, epoch, ring_epoch } => {
            decisions.accept_grant(&ranges, epoch, ring_epoch).map(drop)
        }
        Change::Fence { ranges, epoch } => decisions.fence(&ranges, epoch).map(drop),
        Change::Receive { id, terms } => decisions.accept_receive(id, &terms).map(drop),
        Change::Give { id, terms } => decisions.accept_give(id, &terms).map(drop),
        Change::Cancel { id } => decisions.check_cancel(id),
        Change::Retire { ring_epoch } => decisions.retire(ring_epoch).map(drop),
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    serde_json::from_slice(body).ok()
}

fn event(decisions: &mut Decisions, number: usize) -> Result<(), OwnershipError> {
    let Some((id, handoff)) = decisions.handoffs().iter().next_back() else { return Ok(()) };
    let (id, handoff) = (*id, handoff.clone());
    if handoff.source_state().is_some() {
        let event = SourceEvent::ALL[number % SourceEvent::ALL.len()];
        return decisions.source_event(id, event, &SourceEventData::default()).map(drop);
    }
    let event = TargetEvent::ALL[number % TargetEvent::ALL.len()];
    let terms = HandoffTerms { peer: handoff.peer, ranges: handoff.ranges, epoch: handoff.epoch };
    decisions.target_event(id, &terms, event, &TargetEventData::default()).map(drop)
}
