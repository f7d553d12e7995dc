//! Pure. Decides whether a request counts as a read or a write in the metrics.

use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::parse_integer;
use router_protocol::{attempt, legacy};

/// The kind of a command, or of the client's commands that an internal one carries.
#[inline]
pub(super) fn kind_of(spec: &CommandSpec, command: &Command) -> Kind {
    if spec.kind == Kind::Internal {
        carried_kind(spec.id, command).unwrap_or(Kind::Internal)
    } else {
        spec.kind
    }
}

#[inline(never)]
fn carried_kind(id: Id, command: &Command) -> Option<Kind> {
    match id {
        Id::RingkvIn | Id::RingkvAlone => {
            let (_, inner) = legacy::unwrap(command)?;
            Some(kind_of(lookup(inner.name())?, &inner))
        }
        Id::RingkvAttempt => {
            let (_, _, inner) = attempt::parse(command)?;
            Some(lookup(inner.name())?.kind)
        }
        Id::RingkvExec => transaction_kind(command),
        _ => None,
    }
}

/// A transaction is a write if any of its commands is. This walks the arguments, because
/// [`router_protocol::parse_exec`] allocates.
fn transaction_kind(exec: &Command) -> Option<Kind> {
    let number = |index| usize::try_from(parse_integer(exec.arg(index)?)?).ok();
    // Each watched key has a version, and each command follows its number of arguments.
    let mut index = number(1)?.checked_mul(2)?.checked_add(2)?;
    while index < exec.len() {
        if lookup(exec.arg(index + 1)?)?.kind == Kind::Write {
            return Some(Kind::Write);
        }
        index = number(index)?.checked_add(index + 1)?;
    }
    Some(Kind::Read)
}
