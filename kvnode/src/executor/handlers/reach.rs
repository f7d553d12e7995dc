//! Pure. Decides whether a request may use keys in more than one slot.

use commands::CommandError;
use resp::Command;
use resp::commands::{CommandSpec, Id, Spread};
use resp::redis::CROSSSLOT;
use ring::KeyHash;
use store::RecordKey;

use crate::executor::NotRun;

const OTHER_DATABASE: &str = "CROSSSLOT a colocated database has a slot of its own, so MOVE and \
    COPY cannot cross between it and another database; use DUMP and RESTORE instead";
const NO_SWITCH: &str = "CROSSSLOT a colocated database has a slot of its own, so a script can \
    switch between it and another database only through a router; nothing was applied";
const OTHER_SLOT: &str = "ERR a script may only use its KEYS and keys with the hash tag of its \
    first key; give all keys the same hash tag, such as {user7}:name and {user7}:mail, or \
    colocate the database with `ringkv local --colocate-db N` or spec.colocatedDatabases";

/// The keys that a request may use together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// Those of one slot. Any other key is an error.
    Slot,
    /// Those of one slot. For any other key, the request goes back to its router.
    SlotOrEscape,
    /// All that the shard serves.
    Shard,
}

impl Reach {
    /// Fills the empty `keys` with those of a command, which must be within reach of each other.
    #[inline]
    pub(super) fn collect_keys(
        self,
        command: &Command,
        spec: &CommandSpec,
        hash: KeyHash,
        keys: &mut Vec<RecordKey>,
    ) -> Result<(), NotRun> {
        runner::collect_keys(command, spec, hash, keys)?;
        self.check_declared(spec, hash, keys)
    }

    /// Checks the keys among a command's arguments.
    #[inline]
    pub(super) fn check_declared(
        self,
        spec: &CommandSpec,
        hash: KeyHash,
        keys: &[RecordKey],
    ) -> Result<(), NotRun> {
        let are_together = spec.spread == Spread::Together || spec.id == Id::Move;
        let Some((first, others)) = keys.split_first().filter(|_| are_together) else {
            return Ok(());
        };
        let is_apart = |key: &&RecordKey| !hash.are_colocated(first.point(), key.point());
        let Some(other) = others.iter().find(is_apart) else { return Ok(()) };
        let is_colocated =
            |key: &RecordKey| key.database().is_some_and(|it| hash.colocated.contains(it));
        if matches!(spec.id, Id::Move | Id::Copy) && (is_colocated(first) || is_colocated(other)) {
            self.leave_slot(CommandError::limit(OTHER_DATABASE))
        } else {
            self.leave_slot(CommandError::limit(CROSSSLOT))
        }
    }

    /// Checks a key that a script or a pattern has named, given the first one that was declared.
    #[inline]
    pub(super) fn check_undeclared(
        self,
        hash: KeyHash,
        first: Option<&RecordKey>,
        key: &RecordKey,
    ) -> Result<(), NotRun> {
        let is_colocated = |first: &RecordKey| hash.are_colocated(first.point(), key.point());
        if hash.is_colocated() || first.is_some_and(is_colocated) {
            Ok(())
        } else {
            self.leave_slot(CommandError::limit(OTHER_SLOT))
        }
    }

    /// Checks that a script may switch from the database of `hash` to another one. A key has the
    /// same slot in all databases that are not colocated.
    pub(super) fn check_switch(self, hash: KeyHash, database: u8) -> Result<(), NotRun> {
        if hash.is_colocated() || hash.colocated.contains(database) {
            self.leave_slot(CommandError::limit(NO_SWITCH))
        } else {
            Ok(())
        }
    }

    fn leave_slot(self, error: CommandError) -> Result<(), NotRun> {
        match self {
            Self::Slot => Err(error.into()),
            Self::SlotOrEscape => Err(NotRun::Escaped),
            Self::Shard => Ok(()),
        }
    }
}
