//! Pure. Recognizes the commands that wait for data, and finds their timeouts.

use std::time::Duration;

use bytes::Bytes;

use super::{parse_integer, parse_timeout_ms, parse_timeout_seconds};
use crate::Command;
use crate::commands::{CommandSpec, Id};

/// What a blocked client waits for. Clients that wait for the same thing on a key compete for it,
/// except for [`Self::StreamEntry`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// An element of a list.
    ListElement,
    /// A member of a sorted set.
    SortedSetMember,
    /// An entry of a stream, which every reader receives.
    StreamEntry,
    /// An entry of a stream that this consumer group has not received.
    GroupEntry(Bytes),
}

/// How a command blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocking {
    /// What the command waits for.
    pub awaited: Awaited,
    /// The most elements that the command takes from one key. At least 1.
    pub max_elements: u64,
    /// `None` waits forever.
    pub timeout: Option<Duration>,
}

impl Blocking {
    /// Returns `None` if the command does not block. That includes a command with an invalid
    /// timeout, which fails when it is executed.
    #[inline]
    pub fn of(id: Id, command: &Command) -> Option<Self> {
        let (awaited, timeout_position) = match id {
            Id::BLPop | Id::BRPop | Id::BLMove | Id::BRPopLPush => {
                (Awaited::ListElement, command.len().checked_sub(1)?)
            }
            Id::BZPopMin | Id::BZPopMax => {
                (Awaited::SortedSetMember, command.len().checked_sub(1)?)
            }
            Id::BLMPop => (Awaited::ListElement, 1),
            Id::BZMPop => (Awaited::SortedSetMember, 1),
            Id::XRead | Id::XReadGroup => return Self::of_stream_read(command),
            _ => return None,
        };
        let timeout = parse_timeout_seconds(command.arg(timeout_position)?).ok()?;
        // Without COUNT, the last argument of these commands is a direction, never a number.
        let count = match id {
            Id::BLMPop | Id::BZMPop => command.args().last().and_then(parse_positive),
            _ => None,
        };
        Some(Self::new(awaited, count.unwrap_or(1), timeout))
    }

    fn of_stream_read(command: &Command) -> Option<Self> {
        let (mut awaited, mut timeout, mut position) = (Awaited::StreamEntry, None, 1);
        let mut count = None;
        while position < command.len() && !command.arg_is(position, "STREAMS") {
            let value = command.arg(position + 1)?;
            position += match command.arg(position)?.to_ascii_uppercase().as_slice() {
                b"BLOCK" => {
                    timeout = Some(parse_timeout_ms(value).ok()?);
                    2
                }
                b"GROUP" => {
                    awaited = Awaited::GroupEntry(Bytes::copy_from_slice(value));
                    3
                }
                b"COUNT" => {
                    count = parse_positive(value);
                    2
                }
                _ => 1,
            };
        }
        Some(Self::new(awaited, count.unwrap_or(u64::MAX), timeout?))
    }

    fn new(awaited: Awaited, max_elements: u64, timeout: Duration) -> Self {
        Self { awaited, max_elements, timeout: (!timeout.is_zero()).then_some(timeout) }
    }
}

fn parse_positive(text: &[u8]) -> Option<u64> {
    u64::try_from(parse_integer(text)?).ok().filter(|count| *count > 0)
}

/// For each `$` among the IDs of an XREAD, the index of its key and its position in the command.
pub fn latest_id_arguments(spec: &CommandSpec, command: &Command) -> Vec<(usize, usize)> {
    let keys: Vec<usize> = spec.key_positions(command).collect();
    let ids = keys.iter().map(|position| position + keys.len()).enumerate();
    ids.filter(|(_, position)| spec.id == Id::XRead && command.arg_is(*position, "$")).collect()
}
