//! The rounds that a router sends, and its outcomes.

use commands::Growth;
use resp::Command;
use router_protocol::RequestContext;

use super::{point, puts};
use crate::*;

type Reply = Result<Response, Failure<&'static str>>;
type TestCommit = Commit<u16, &'static str>;

const DONE: Reply = Ok(Response::Done);
const LOST: Reply = Err(Failure::Unknown("lost"));

fn part(shard: u16, keys: &[u16]) -> Part<u16> {
    Part { shard, ticket: Ticket(1), writes: puts(keys), growth: Growth::Data }
}

/// Checks the steps and shards of the next round, and answers it. Shard 1 owns slots 10 to 19.
#[track_caller]
fn round(commit: &mut TestCommit, expected: &str, replies: &[Reply]) {
    let requests = commit.requests(|slot| (slot.0 / point(10).0) as u16);
    let steps = requests.iter().map(|(shard, request)| {
        let step = match request {
            Request::Lock(_) => "lock",
            Request::Prepare { .. } => "prepare",
            Request::Commit { .. } => "commit",
            Request::Finish { outcome: Outcome::Committed, .. } => "apply",
            Request::Finish { outcome: Outcome::Aborted, .. } => "abort",
            Request::Forget { .. } => "forget",
            Request::Resolve { .. } => "resolve",
            Request::List(_) => "list",
        };
        format!("{step} {shard}")
    });
    assert_eq!(steps.collect::<Vec<_>>().join(", "), expected);
    commit.advance(replies.to_vec());
}

fn prepared() -> TestCommit {
    let parts = vec![part(1, &[10, 11]), part(2, &[20]), part(3, &[30])];
    let mut commit = Commit::new(parts, Vec::new(), Origins::default());
    round(&mut commit, "prepare 2, prepare 3", &[DONE, DONE]);
    assert_eq!(commit.take_outcome(), None);
    commit
}

#[test]
fn the_decision_is_forgotten_only_after_every_slot_has_finished() {
    let mut commit = prepared();
    round(&mut commit, "commit 1", &[DONE]);
    assert_eq!(commit.take_outcome(), Some(CommitOutcome::Committed));
    round(&mut commit, "apply 2, apply 3", &[DONE, LOST]);
    assert_eq!(commit.retries(), 1);
    round(&mut commit, "apply 3", &[DONE]);
    assert_eq!(commit.retries(), 0);
    round(&mut commit, "forget 1", &[DONE]);
    round(&mut commit, "", &[]);
    assert_eq!(commit.take_outcome(), None);
}

#[test]
fn reads_are_confirmed_in_one_round() {
    for (reply, outcome) in
        [(DONE, CommitOutcome::Committed), (Ok(Response::Revoked), CommitOutcome::Conflict)]
    {
        let mut commit =
            Commit::new(vec![part(1, &[]), part(2, &[])], Vec::new(), Origins::default());
        round(&mut commit, "prepare 1, prepare 2", &[DONE, reply]);
        assert_eq!(commit.take_outcome(), Some(outcome));
        round(&mut commit, "", &[]);
    }
}

#[test]
fn messages_need_a_commit_even_without_writes() {
    let command = Command::new(&["PUBLISH", "a", "b"]);
    let message = PubSubCommand { context: RequestContext::anonymous(0), command };
    let mut commit = Commit::new(vec![part(1, &[])], vec![message], Origins::default());
    round(&mut commit, "commit 1", &[LOST]);
    assert_eq!(commit.take_outcome(), Some(CommitOutcome::Unknown));
}

#[test]
fn an_unanswered_prepare_aborts() {
    let mut commit =
        Commit::new(vec![part(1, &[10]), part(2, &[20])], Vec::new(), Origins::default());
    round(&mut commit, "prepare 1", &[LOST]);
    assert_eq!(commit.take_outcome(), Some(CommitOutcome::Failed("lost")));
    round(&mut commit, "abort 1, abort 2", &[DONE, LOST]);
    round(&mut commit, "", &[]);
}

#[test]
fn a_decision_proves_that_an_unanswered_commit_succeeded() {
    let mut commit = prepared();
    round(&mut commit, "commit 1", &[LOST]);
    round(&mut commit, "resolve 1", &[LOST]);
    round(&mut commit, "resolve 1", &[Ok(Response::Decided(vec![point(20), point(30)]))]);
    assert_eq!(commit.take_outcome(), Some(CommitOutcome::Committed));
}

#[test]
fn only_a_remaining_intent_proves_that_an_unanswered_commit_failed() {
    for (reply, outcome) in
        [(DONE, CommitOutcome::Unknown), (Ok(Response::Discarded), CommitOutcome::Conflict)]
    {
        let mut commit = prepared();
        round(&mut commit, "commit 1", &[LOST]);
        round(&mut commit, "resolve 1", &[Ok(Response::Undecided)]);
        round(&mut commit, "abort 2, abort 3", &[DONE, reply]);
        assert_eq!(commit.take_outcome(), Some(outcome));
    }
}

#[test]
fn recovery_applies_all_slots_of_the_decision() {
    let mut commit = Commit::recover(point(10), vec![point(20)]);
    round(&mut commit, "resolve 1", &[Ok(Response::Decided(vec![point(20), point(30)]))]);
    round(&mut commit, "apply 2, apply 3", &[DONE, DONE]);
    round(&mut commit, "forget 1", &[DONE]);
}
