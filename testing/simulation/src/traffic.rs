//! Shell. Samples the packets in flight, to count the situations that no client can observe. It
//! misses the packets that arrive without any latency.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::BytesMut;
use resp::{Command, CommandDecoder, Decoded, Limits, ReplyDecoder, Value};
use ring::Point;
use router_protocol::{feed, overtaking};
use transactions::forwarding::{Answer, Message, Status};
use transactions::units::{self, Decline, Standing, Step};
use transactions::{Lock, LockMode, Outcome, Request, Response, TransactionId, take_nominations};
use turmoil::{Protocol, Segment, Sim};

use crate::coverage::{Coverage, Situation};

#[derive(Default)]
pub(crate) struct Traffic {
    /// The last sequence number that was sampled, by source and destination.
    sampled: BTreeMap<(SocketAddr, SocketAddr), u64>,
    /// The shared locks that writers have asked for.
    shared_locks: BTreeSet<(TransactionId, Point)>,
}

impl Traffic {
    /// Looks at the packets that have been sent since the last call.
    pub(crate) fn sample(&mut self, sim: &Sim<'_>, coverage: &Coverage) {
        sim.links(|links| {
            for packet in links.flatten() {
                let Protocol::Tcp(Segment::Data(number, data)) = packet.protocol() else {
                    continue;
                };
                let last = self.sampled.entry(packet.pair()).or_default();
                if *number <= *last {
                    continue;
                }
                *last = *number;
                let mut input = BytesMut::from(&data[..]);
                if !data.starts_with(b"*") {
                    count_replies(input, coverage);
                    continue;
                }
                let mut decoder = CommandDecoder::new(Limits::default());
                while let Ok(Some(Decoded::Command(command))) = decoder.decode(&mut input) {
                    self.count_command(&command, coverage);
                }
            }
        });
    }

    fn count_command(&mut self, command: &Command, coverage: &Coverage) {
        if let Some(payload) = command.arg_bytes(1).filter(|_| command.name_is("RINGKV.TXN")) {
            if let Some((id, Request::Lock(lock))) = Request::decode(&payload) {
                self.count_lock(id, &lock, coverage);
            } else if let Some((_, step)) = Step::decode(&payload) {
                count_step(&step, coverage);
            }
        } else if let Some(feed::Request::Relay { payload, .. }) = feed::Request::parse(command)
            && let Some(Message::Answer(Answer { status, .. })) = Message::decode(&payload)
            && matches!(status, Status::Done(replies) if !replies.is_empty())
        {
            coverage.count(Situation::ForwardedBetweenRouters);
        }
    }

    fn count_lock(&mut self, id: TransactionId, lock: &Lock, coverage: &Coverage) {
        for point in lock.points() {
            match (lock.mode, lock.mode_of(point)) {
                (LockMode::Shared, _) => coverage.count(Situation::SharedRetry),
                (_, LockMode::Shared) if self.shared_locks.insert((id, point)) => {
                    coverage.count(Situation::WriterSharedKey);
                }
                (_, LockMode::Exclusive) if self.shared_locks.remove(&(id, point)) => {
                    coverage.count(Situation::LockUpgraded);
                }
                _ => {}
            }
        }
    }
}

fn count_step(step: &Step, coverage: &Coverage) {
    coverage.count(match step {
        Step::Run(part) if part.roster.members.len() == 1 => Situation::LonePart,
        Step::Run(part) => {
            let frames = part.commands.iter().flat_map(|commands| &commands.frames);
            if !frames.filter_map(Command::from_frame).any(|command| command.name_is("EVAL")) {
                return;
            }
            Situation::ScriptInPart
        }
        Step::Finish { outcome: Outcome::Committed, .. } => Situation::UnitCommitted,
        Step::Finish { .. } => Situation::UnitAborted,
        Step::Retract(_) => Situation::UnitRetracted,
        Step::Query(_) => Situation::UnitQueried,
        Step::Collect => Situation::MarkerCollected,
        Step::Forget(_)
        | Step::Vote(_)
        | Step::Commit { .. }
        | Step::Settle { .. }
        | Step::Snapshot { .. }
        | Step::List(_) => return,
    });
}

/// Counts the answers to the steps of units, if the packet has any.
fn count_replies(mut input: BytesMut, coverage: &Coverage) {
    let mut decoder = ReplyDecoder::new(Limits::default());
    let mut is_out_of_turn = false;
    while let Ok(Some(frame)) = decoder.decode(&mut input) {
        if let Ok(Value::Bulk(Some(mut payload))) = Value::parse(&frame)
            && take_nominations(&mut payload).is_some()
            && let Some(Response::Unit(answer)) = Response::decode(&payload)
            && let Some(situation) = situation_of(&answer, is_out_of_turn)
        {
            coverage.count(situation);
        }
        is_out_of_turn = overtaking::parse_notice(&frame).is_some();
    }
}

const fn situation_of(answer: &units::Answer, is_out_of_turn: bool) -> Option<Situation> {
    use units::Answer::{Declined, Stands, Voted};
    Some(match answer {
        Voted { .. } if is_out_of_turn => Situation::PartOvertaken,
        Voted { .. } => Situation::PartVoted,
        Declined { reason: Decline::Late, .. } => Situation::PartLate,
        Declined { reason: Decline::Conflict, .. } => Situation::PartInConflict,
        Declined { reason: Decline::Unfit, .. } => Situation::PartUnfit,
        Stands(Standing::Missing) => Situation::VoteMissing,
        Stands(Standing::Pinned) => Situation::VotePinned,
        Stands(Standing::Committed) => Situation::MarkerFound,
        _ => return None,
    })
}
