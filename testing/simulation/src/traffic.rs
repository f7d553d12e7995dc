//! Shell. Samples the packets in flight, to count the situations that no client can observe. It
//! misses the packets that arrive without any latency.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::BytesMut;
use resp::{Command, CommandDecoder, Decoded, Limits};
use ring::Point;
use router_protocol::feed;
use transactions::forwarding::{Answer, Message, Status};
use transactions::{Lock, LockMode, Request, TransactionId};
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
                if *number <= *last || !data.starts_with(b"*") {
                    continue;
                }
                *last = *number;
                let mut input = BytesMut::from(&data[..]);
                let mut decoder = CommandDecoder::new(Limits::default());
                while let Ok(Some(Decoded::Command(command))) = decoder.decode(&mut input) {
                    self.count_command(&command, coverage);
                }
            }
        });
    }

    fn count_command(&mut self, command: &Command, coverage: &Coverage) {
        if command.name_is("RINGKV.TXN")
            && let Some(payload) = command.arg_bytes(1)
            && let Some((id, Request::Lock(lock))) = Request::decode(&payload)
        {
            self.count_lock(id, &lock, coverage);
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
