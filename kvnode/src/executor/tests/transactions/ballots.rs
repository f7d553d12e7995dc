//! Pure. Tests the votes for a router's writes, and the receipts of forwarded requests.

use ::receipts::{Fate, Settlement};
use ::transactions::forwarding::Receipt;
use ::transactions::units::{Answer, Ballot, Decline, Part, Step};

use super::databases::ballot;
use super::units::{ABORT, COMMIT, answer_of, part, voter};
use super::*;

const ORIGIN: u64 = 100;

fn receipt(number: u64) -> Vec<Receipt> {
    let value = "reply".into();
    vec![Receipt { session: ORIGIN, number, floor: 0, value, first_command: 1, n_commands: 1 }]
}

impl Fixture {
    fn settled(&mut self, number: u64) -> Option<Fate> {
        let response = self.respond(0, &Step::Settle { session: ORIGIN, from: number });
        let Response::Settled(settlement) = response else { panic!("{response:?}") };
        settlement.map(|it| Settlement::decode(&it).unwrap().fate(number))
    }

    fn commit_forwarded(&mut self, id: u64, name: &str) -> Response {
        let request = commit(self.lock_key(id, name), put(name, "new"), &[]);
        self.respond(id, &Step::Commit { receipts: receipt(id), request })
    }
}

#[test]
fn a_ballot_holds_its_writes_through_a_failover_and_frees_what_it_has_read() {
    let mut shard = voter();
    let ticket = shard.grant(1, lock_of([key("read"), key("a")])).ticket;
    let step = Step::Vote(ballot(ticket, vec![put("a", "new")]));
    assert!(matches!(shard.send(1, &step), CommandOutcome::ReplyWhenDurable(..)));
    let repeated = answer_of(shard.send(1, &step));
    assert!(matches!(repeated, Answer::Declined { reason: Decline::Conflict, .. }));
    let mut shard = shard.restarted();
    assert!(shard.meets_lock("GET a") && !shard.meets_lock("SET read 1"));
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("GET a"), "\"new\"");
}

#[test]
fn a_forwarded_request_has_a_receipt_or_never_commits() {
    let mut shard = voter();
    assert_eq!(shard.commit_forwarded(1, "a"), Response::Done);
    assert_eq!(shard.settled(1), Some(Fate::Answered("reply".into())));
    assert_eq!(shard.settled(2), Some(Fate::NoEffect));
    let late = Part { receipts: receipt(2), ..part(&["SET b 1"]) };
    assert_eq!(shard.try_part(2, late), Err(Decline::Unfit));
    let mut shard = shard.restarted();
    assert_eq!(shard.commit_forwarded(3, "c"), Response::Fenced);
    assert_eq!(shard.settled(1), Some(Fate::Answered("reply".into())));
}

#[test]
fn the_receipt_of_a_vote_follows_its_outcome() {
    let mut shard = voter();
    let ticket = shard.lock_key(1, "a");
    let voted = Ballot { receipts: receipt(1), ..ballot(ticket, vec![put("a", "new")]) };
    shard.send(1, &Step::Vote(voted));
    let lines = ["SET other 1", "INCR b", "SET third 1"];
    shard.try_part(2, Part { receipts: receipt(2), ..part(&lines) }).unwrap();
    assert_eq!(shard.settled(1), None);
    assert_eq!(shard.reported_units(Duration::ZERO), [1, 2]);
    shard.send(1, &ABORT);
    shard.send(2, &COMMIT);
    assert_eq!(shard.settled(1), Some(Fate::NoEffect));
    assert_eq!(shard.settled(2), Some(Fate::Answered("reply\x01\x04:1\r\n".into())));
}
