//! Pure. Classifies write commands by their effects.

use resp::Command;
use resp::commands::Id;

/// What a write can add to the stored data. This decides whether it may run on a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    /// Nothing, so it may always run.
    None,
    /// Only what it takes to consume or move existing data. It may use a part of the reserve.
    Incidental,
    /// New data.
    Data,
}

impl Growth {
    /// Classifies a write command.
    #[inline]
    pub fn of(id: Id, command: &Command) -> Self {
        Self::listed(id, command).unwrap_or(Self::Data)
    }

    /// Has an entry for every write command, which a test checks against the command table.
    #[inline]
    #[rustfmt::skip]
    fn listed(id: Id, command: &Command) -> Option<Self> {
        Some(match id {
            Id::Del | Id::Unlink | Id::GetDel | Id::HDel | Id::RingkvRemove
            | Id::HGetDel | Id::HPersist
            | Id::GetEx | Id::Persist | Id::Expire | Id::PExpire | Id::ExpireAt | Id::PExpireAt
            | Id::LPop | Id::RPop | Id::LMPop | Id::BLPop | Id::BRPop | Id::BLMPop
            | Id::LRem | Id::LTrim | Id::SPop | Id::SRem | Id::XAck | Id::XDel | Id::XTrim
            | Id::ZPopMin | Id::ZPopMax | Id::ZMPop | Id::BZPopMin | Id::BZPopMax | Id::BZMPop
            | Id::ZRem | Id::ZRemRangeByLex | Id::ZRemRangeByRank | Id::ZRemRangeByScore
            // Without these, consumers could not drain a queue that has filled the disk.
            | Id::LMove | Id::RPopLPush | Id::BLMove | Id::BRPopLPush
            // The commands that a script calls are checked individually.
            | Id::Eval | Id::EvalSha | Id::FCall => Self::None,
            Id::XGroup if command.arg_is(1, "DESTROY") || command.arg_is(1, "DELCONSUMER") => {
                Self::None
            }
            // Many consumers create their group at every start, and expect BUSYGROUP.
            Id::XGroup | Id::XReadGroup | Id::XClaim | Id::XAutoClaim
            // A field's TTL takes some room, but frees more when it elapses.
            | Id::HExpire | Id::HPExpire | Id::HExpireAt | Id::HPExpireAt | Id::HGetEx
            | Id::SMove | Id::Rename | Id::RenameNx | Id::Move => Self::Incidental,
            Id::Set | Id::SetNx | Id::SetEx | Id::PSetEx | Id::GetSet | Id::MSet | Id::MSetNx
            | Id::Append | Id::SetRange | Id::SetBit | Id::BitField | Id::BitOp
            | Id::Incr | Id::Decr | Id::IncrBy | Id::DecrBy | Id::IncrByFloat
            | Id::PfAdd | Id::PfMerge | Id::Copy | Id::Restore | Id::Sort
            | Id::RingkvInsert | Id::RingkvLoad | Id::RingkvPut
            | Id::HSet | Id::HMSet | Id::HSetNx | Id::HSetEx | Id::HIncrBy | Id::HIncrByFloat
            | Id::LPush | Id::LPushX | Id::RPush | Id::RPushX | Id::LInsert | Id::LSet
            | Id::SAdd | Id::SDiffStore | Id::SInterStore | Id::SUnionStore
            | Id::ZAdd | Id::ZIncrBy
            | Id::ZDiffStore | Id::ZInterStore | Id::ZRangeStore | Id::ZUnionStore
            | Id::GeoAdd | Id::GeoRadius | Id::GeoRadiusByMember | Id::GeoSearchStore
            | Id::XAdd | Id::XSetId => Self::Data,
            _ => return None,
        })
    }
}

/// What a command changes in the keys that it writes, from the least visible to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The consumers and deliveries of an existing stream. This gives no reader more to read.
    Deliveries,
    /// The consumer groups of an existing stream. As in Redis, WATCH ignores this too.
    Groups,
    /// Anything, including whether the key exists.
    Content,
}

impl Change {
    /// Classifies a command.
    #[inline]
    pub fn of(id: Id, command: &Command) -> Self {
        match id {
            Id::XAck | Id::XAutoClaim | Id::XClaim | Id::XReadGroup => Self::Deliveries,
            Id::XGroup if !(5..command.len()).any(|at| command.arg_is(at, "MKSTREAM")) => {
                Self::Groups
            }
            _ => Self::Content,
        }
    }
}

#[cfg(test)]
mod tests {
    use resp::commands::{COMMANDS, Kind};

    use super::*;

    #[test]
    fn exactly_the_write_commands_have_a_growth() {
        for spec in COMMANDS {
            let growth = Growth::listed(spec.id, &Command::new(&[spec.name]));
            assert_eq!(growth.is_some(), spec.kind == Kind::Write, "{}", spec.name);
        }
    }
}
