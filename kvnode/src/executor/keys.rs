//! Shell. The keys of a command, and where they lie.

use std::sync::Arc;

use node_api::router_protocol::Refusal;
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, MAX_KEY_BYTES, Spread};
use resp::redis::crossslot;
use ring::{HashTags, KeyHash, RingRange};

use super::check::check_marked;
use super::{Admission, Blocked, Executor};
use crate::command::connection::Session;
use crate::command::{self, Failure};
use crate::store::RecordKey;

impl Executor {
    /// Where the keys of the command at hand lie.
    pub(super) fn key_hash(&self) -> KeyHash {
        KeyHash { hash_tags: self.segments.hash_tags, database: self.database }
    }

    /// Whether a command on this key may run, as far as that depends on the key.
    pub(super) fn check_key(
        &self,
        session: &Session,
        key: &RecordKey,
        is_write: bool,
    ) -> Result<(), Blocked> {
        let point = key.point();
        let segment =
            check_marked(&self.segments, session.marks(), point).map_err(Blocked::Refused)?;
        if self.segments.hash_tags != HashTags::On
            && self.key_hash().destination(key.key()).is_some()
            && !planted::is(Bug::ServeMovingTags)
        {
            let alone = RingRange::new(point, point).unwrap_or(segment);
            return Err(Blocked::Refused(Refusal::Frozen(alone)));
        }
        if is_write {
            self.check_captures(|ranges| ranges.range_of(point)?.intersection(&segment))?;
        }
        Ok(())
    }

    /// Before that, nobody knows where keys lie, or another copy may act as this server.
    pub(super) fn check_admission(&self, session: &Session) -> Result<(), Blocked> {
        if let Some(lease) = self.writer.store().lease()
            && let Err(arrived) = lease.check(&session.arrived)
            && !planted::is(Bug::ServeWithoutLease)
        {
            return Err(Blocked::Unconfirmed(Arc::clone(lease), arrived));
        }
        match &self.segments.admission {
            Admission::Admitted => Ok(()),
            Admission::Waiting(why) => Err(Blocked::Refused(Refusal::Loading(why.clone()))),
        }
    }
}

/// The record keys of a command, in order.
pub(super) fn collect_keys(
    command: &Command,
    spec: &CommandSpec,
    hash: KeyHash,
    keys: &mut Vec<RecordKey>,
) -> Result<(), Failure> {
    for place in spec.key_places(command) {
        let key = command.arg(place).unwrap_or_default();
        if key.len() > MAX_KEY_BYTES {
            spec.check_keys(command)?;
        }
        keys.push(RecordKey::of(hash, key));
    }
    if matches!(spec.id, Id::Move | Id::Copy)
        && let Some((place, database)) = command::target(spec.id, command)?
    {
        keys.truncate(1);
        let key = command.arg(place).unwrap_or_default();
        keys.push(RecordKey::of(KeyHash { database, ..hash }, key));
    }
    if spec.spread == Spread::Together
        && let Some((first, others)) = keys.split_first()
        && !others.iter().all(|key| hash.joins(first.point(), key.point()))
    {
        return Err(crossslot(hash.hash_tags == HashTags::On).into());
    }
    Ok(())
}
