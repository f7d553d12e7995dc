//! Pure. Estimates the memory that the router needs to forward a command.

use resp::Command;
use resp::commands::{CommandSpec, Kind, Spread, lookup};

use crate::commands::merge::KEY_BYTES;

/// The memory for the position of an argument in its frame.
const ARGUMENT_BYTES: usize = 8;

/// The memory that a decoded command takes until its reply, without copies of its frame.
pub(crate) fn footprint(command: &Command) -> usize {
    let split = lookup(command.name()).filter(|spec| is_split(spec));
    let n_keys = split.map_or(0, |spec| spec.key_positions(command).count());
    command.raw().len() + command.len() * ARGUMENT_BYTES + n_keys * KEY_BYTES
}

/// Whether the frame of a command in database 0 goes to its shard as it is, without a copy.
pub(crate) fn is_forwarded_unchanged(command: &Command) -> bool {
    lookup(command.name()).is_some_and(|spec| {
        matches!(spec.kind, Kind::Read | Kind::Write) && !spec.is_script() && !is_split(spec)
    })
}

const fn is_split(spec: &CommandSpec) -> bool {
    !matches!(spec.spread, Spread::One | Spread::Together)
}
