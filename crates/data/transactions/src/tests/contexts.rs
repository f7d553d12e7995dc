//! What the messages carry of a request's context, at each cluster version.

use std::time::Duration;

use bytes::Bytes;
use commands::Growth;
use resp::Command;
use resp::redis::OwnDatabases;
use ring::{ClusterVersion, DatabaseSet, Point};
use router_protocol::RequestContext;

use crate::forwarding::*;
use crate::*;

const OWN: OwnDatabases =
    OwnDatabases { set: DatabaseSet::from_bits(1 << 3), has_private_channels: true };
const CONTEXT: RequestContext = RequestContext {
    database: 3,
    user: 5,
    client: 7,
    databases: Some(OWN),
    is_no_touch: true,
    is_no_loop: true,
    is_tracked: true,
    is_bulk: true,
    has_script_rules: true,
    role: None,
};

fn start(context: RequestContext) -> Message {
    let commands = vec![Command::new(&["EVAL", "x", "0"])];
    let form = Form::Command;
    let request = Forwarded { context, form, commands, undeclared: vec![], spans_shards: true };
    let action =
        Action::Start(Run { requests: vec![request], scripts: Vec::new(), receipts: None });
    Message::Call(Call { number: 0, floor: 0, stamp: Duration::ZERO, via: Point::MIN, action })
}

fn done(cost: Duration) -> Message {
    let status = Status::Done(vec![Executed { reply: "ok".into(), cost }]);
    Message::Answer(Answer { number: 0, stamp: None, status, nominations: Vec::new() })
}

fn commit(context: RequestContext, origins: Origins) -> Request {
    Request::Commit {
        ticket: Ticket(0),
        home: Point::MIN,
        writes: Vec::new(),
        growth: Growth::None,
        slots: Vec::new(),
        messages: vec![PubSubCommand { context, command: Command::new(&["PUBLISH", "c", "m"]) }],
        origins,
    }
}

fn payload(request: &Request, version: ClusterVersion) -> Bytes {
    Command::parse(&request.encode(TransactionId(0), version)).unwrap().arg_bytes(1).unwrap()
}

#[test]
fn forwarding_keeps_the_whole_context_and_the_cost() {
    for message in [start(CONTEXT), done(Duration::from_millis(20))] {
        assert_eq!(Message::decode(&message.encode(ClusterVersion::V0_6)), Some(message));
    }
}

#[test]
fn a_cluster_that_is_not_finalized_forwards_as_release_0_5_does() {
    let call = [&[0; 41][..], b"\x01\x01\x03\0\x01\x03\x04EVAL\x01x\x040@3P\0\x01\0"].concat();
    let answer = [&[1][..], &[0; 9], b"\x01\x01\x02ok\0"].concat();
    let known = RequestContext { databases: Some(OWN), ..RequestContext::anonymous(3) };
    for (sent, bytes, received) in [
        (start(CONTEXT), call, start(known)),
        (done(Duration::from_millis(20)), answer, done(Duration::ZERO)),
    ] {
        assert_eq!(sent.encode(ClusterVersion::V0_5), bytes);
        assert_eq!(Message::decode(&bytes.into()), Some(received));
    }
}

#[test]
fn a_cluster_that_is_not_finalized_commits_as_release_0_5_does() {
    let origins = Origins(vec![(Point::MIN, 7)]);
    let bytes = [&[0; 8][..], &[2], &[0; 27], b"\x01\x04\x07PUBLISH\x01c\x01m\x03@3P"].concat();
    assert_eq!(payload(&commit(CONTEXT, origins.clone()), ClusterVersion::V0_5), bytes);
    let known = RequestContext { databases: Some(OWN), ..RequestContext::anonymous(0) };
    assert_eq!(Request::decode(&bytes.into()).unwrap().1, commit(known, Origins::default()));
    let finish = Request::Finish { outcome: Outcome::Committed, slots: Vec::new(), origins };
    assert_eq!(payload(&finish, ClusterVersion::V0_5), [&[0; 8][..], &[3, 1, 0]].concat());
}
