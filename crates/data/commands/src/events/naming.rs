//! Pure. The events that Redis publishes for each command.

use std::collections::BTreeSet;

use resp::Command;
use resp::commands::{COMMANDS, Family, Id, Kind};
use resp::redis::{EventClasses, Reply, parse_integer};
use store::RecordKey;

use super::EventName;
use super::observer::Effect;

const GENERIC: EventClasses = EventClasses::GENERIC;
const STRING: EventClasses = EventClasses::STRING;
const LIST: EventClasses = EventClasses::LIST;
const SET: EventClasses = EventClasses::SET;
const HASH: EventClasses = EventClasses::HASH;
const SORTED_SET: EventClasses = EventClasses::SORTED_SET;
const STREAM: EventClasses = EventClasses::STREAM;

const DEL: EventName = (GENERIC, "del");
const EXPIRE: EventName = (GENERIC, "expire");
const GROUP_EVENTS: [&str; 4] =
    ["xgroup-create", "xgroup-setid", "xgroup-destroy", "xgroup-delconsumer"];

/// The event of a write to a JSON document, which is named after its command.
pub(crate) fn json_event(id: Id) -> Option<EventName> {
    let spec = COMMANDS.get(id as usize)?;
    let has_event = spec.family() == Some(Family::Json) && spec.kind == Kind::Write;
    has_event.then_some((EventClasses::MODULE, spec.name))
}

/// A command that has succeeded.
pub(super) struct Outcome<'a> {
    pub(super) id: Id,
    pub(super) command: &'a Command,
    pub(super) keys: &'a [RecordKey],
    pub(super) reply: &'a Reply,
    /// When it ran, in Unix milliseconds.
    pub(super) now_ms: u64,
}

/// How a command's event relates to its write.
enum Rule {
    /// The key changes in place, and is deleted if that empties it.
    Modifies(EventName),
    /// The key is replaced. If it is removed instead, the only event is `del`.
    Replaces(EventName),
    /// The key leaves under this event, without a `del`.
    Leaves(EventName),
    /// The command has no event of its own. It can cause only `del`, `expire` and `persist`.
    Generic,
}

impl Outcome<'_> {
    /// Puts the writes into the order of Redis' events, and adds those that Redis would have made
    /// although they change nothing.
    pub(super) fn add_implied_effects(
        &self,
        effects: &mut Vec<(RecordKey, Effect)>,
        existing: &BTreeSet<RecordKey>,
    ) {
        let Some(first) = self.keys.first() else { return };
        match self.id {
            Id::LTrim | Id::LSet | Id::HSet | Id::HMSet | Id::XSetId
                if effects.is_empty() && existing.contains(first) =>
            {
                effects.push((first.clone(), Effect::Put { has_expiry: false }));
            }
            Id::Rename | Id::RenameNx if self.keys.get(1) == Some(first) => effects.clear(),
            Id::Rename | Id::RenameNx | Id::Move | Id::SMove => {
                effects.sort_by_key(|(key, _)| key != first);
            }
            Id::LMove | Id::BLMove | Id::RPopLPush | Id::BRPopLPush => {
                effects.sort_by_key(|(key, _)| key == first);
            }
            _ => {}
        }
    }

    /// The events for one write, in order.
    pub(super) fn events(
        &self,
        key: &RecordKey,
        effect: Effect,
    ) -> impl Iterator<Item = EventName> + use<> {
        let is_first = self.keys.first() == Some(key);
        let deleted = (effect == Effect::Remove).then_some(DEL);
        let events = match (self.rule(is_first).unwrap_or(Rule::Generic), effect) {
            (Rule::Generic, Effect::SetExpiry(Some(_))) => [Some(EXPIRE), None, None],
            (Rule::Generic, Effect::SetExpiry(None)) => [Some((GENERIC, "persist")), None, None],
            (Rule::Generic, _) | (Rule::Replaces(_), Effect::Remove) => [deleted, None, None],
            (Rule::Leaves(name), _) => [Some(name), None, None],
            (Rule::Modifies(name) | Rule::Replaces(name), _) => {
                [Some(name), self.second_event(is_first, effect), deleted]
            }
        };
        events.into_iter().flatten()
    }

    /// Whether a write drops the key's previous value, instead of changing or moving it.
    pub(super) fn discards_value(&self, key: &RecordKey, effect: Effect) -> bool {
        match self.rule(self.keys.first() == Some(key)) {
            Some(Rule::Replaces(_)) => true,
            Some(Rule::Leaves(_)) => false,
            _ => effect == Effect::Remove,
        }
    }

    /// The event that follows the main one, for a command that does two things to a key.
    fn second_event(&self, is_first: bool, effect: Effect) -> Option<EventName> {
        match self.id {
            Id::Set | Id::SetEx | Id::PSetEx | Id::MSetEx | Id::RingkvPut | Id::RingkvInsert => {
                let is_new = effect == Effect::Put { has_expiry: true } && !self.keeps_ttl();
                is_new.then_some(EXPIRE)
            }
            Id::HSetEx => self.field_expiry_event().map(|name| (HASH, name)),
            Id::LMove | Id::BLMove | Id::RPopLPush | Id::BRPopLPush
                if is_first && self.is_rotation() =>
            {
                Some(self.pop_of_move())
            }
            _ => None,
        }
    }

    /// Has an entry for every write command, which a test checks against the command table.
    #[rustfmt::skip]
    fn rule(&self, is_first: bool) -> Option<Rule> {
        use Rule::{Generic, Leaves, Modifies, Replaces};
        let command = self.command;
        Some(match self.id {
            Id::Del | Id::Unlink | Id::GetDel | Id::DelEx | Id::DelIfEq | Id::RingkvRemove
            | Id::GetEx | Id::Persist | Id::Expire | Id::PExpire | Id::ExpireAt | Id::PExpireAt
            // Redis announces no deliveries. A new consumer is announced where it is created.
            | Id::XAck | Id::XAutoClaim | Id::XClaim | Id::XReadGroup
            // These may change only pending entries, so they announce a deletion themselves.
            | Id::XAckDel | Id::XDelEx
            // The commands that a script calls have their own events.
            | Id::Eval | Id::EvalSha | Id::FCall => Generic,
            Id::Set | Id::SetNx | Id::SetEx | Id::PSetEx | Id::GetSet | Id::MSet | Id::MSetNx
            | Id::MSetEx | Id::BitOp | Id::RingkvPut
            | Id::RingkvInsert => Replaces((STRING, "set")),
            Id::Append => Modifies((STRING, "append")),
            Id::SetRange => Modifies((STRING, "setrange")),
            Id::SetBit | Id::BitField => Modifies((STRING, "setbit")),
            Id::Incr | Id::Decr | Id::IncrBy | Id::DecrBy => Modifies((STRING, "incrby")),
            Id::IncrByFloat => Modifies((STRING, "incrbyfloat")),
            Id::PfAdd | Id::PfMerge => Modifies((STRING, "pfadd")),
            Id::Rename | Id::RenameNx if is_first => Leaves((GENERIC, "rename_from")),
            Id::Rename | Id::RenameNx => Replaces((GENERIC, "rename_to")),
            Id::Move if is_first => Leaves((GENERIC, "move_from")),
            Id::Move => Replaces((GENERIC, "move_to")),
            Id::Copy => Replaces((GENERIC, "copy_to")),
            Id::Restore | Id::RingkvLoad => Replaces((GENERIC, "restore")),
            Id::Sort => Replaces((LIST, "sortstore")),
            Id::SAdd => Modifies((SET, "sadd")),
            Id::SMove if !is_first => Modifies((SET, "sadd")),
            Id::SRem | Id::SMove => Modifies((SET, "srem")),
            Id::SPop => Modifies((SET, "spop")),
            Id::SInterStore => Replaces((SET, "sinterstore")),
            Id::SUnionStore => Replaces((SET, "sunionstore")),
            Id::SDiffStore => Replaces((SET, "sdiffstore")),
            Id::XAdd => Modifies((STREAM, "xadd")),
            Id::XTrim => Modifies((STREAM, "xtrim")),
            Id::XDel => Modifies((STREAM, "xdel")),
            Id::XSetId => Modifies((STREAM, "xsetid")),
            Id::XGroup => {
                let is_run = |name: &&str| {
                    name.strip_prefix("xgroup-").is_some_and(|word| command.arg_is(1, word))
                };
                GROUP_EVENTS.into_iter().find(is_run).map_or(Generic, |it| Modifies((STREAM, it)))
            }
            Id::JsonDel | Id::JsonForget => Leaves(json_event(Id::JsonDel)?),
            _ => {
                let json = || json_event(self.id).map(Modifies);
                let list = || self.list_event(is_first).map(Modifies);
                let hash = || self.hash_event().map(|name| Modifies((HASH, name)));
                list().or_else(hash).or_else(json).or_else(|| self.sorted_set_rule())?
            }
        })
    }

    fn list_event(&self, is_first: bool) -> Option<EventName> {
        let name = match self.id {
            Id::LPush | Id::LPushX => "lpush",
            Id::RPush | Id::RPushX => "rpush",
            Id::LMPop | Id::BLMPop if self.option_after_keys_is("LEFT") => "lpop",
            Id::LPop | Id::BLPop => "lpop",
            Id::RPop | Id::BRPop | Id::LMPop | Id::BLMPop => "rpop",
            Id::LMove | Id::BLMove | Id::RPopLPush | Id::BRPopLPush
                if is_first && !self.is_rotation() =>
            {
                return Some(self.pop_of_move());
            }
            Id::LMove | Id::BLMove if self.command.arg_is(4, "RIGHT") => "rpush",
            Id::LMove | Id::BLMove | Id::RPopLPush | Id::BRPopLPush => "lpush",
            Id::LInsert => "linsert",
            Id::LSet => "lset",
            Id::LRem => "lrem",
            Id::LTrim => "ltrim",
            _ => return None,
        };
        Some((LIST, name))
    }

    fn hash_event(&self) -> Option<&'static str> {
        /// The result of HEXPIRE for a field that it has deleted.
        const DELETED: Reply = Reply::Integer(2);
        Some(match self.id {
            Id::HSet | Id::HMSet | Id::HSetNx | Id::HSetEx => "hset",
            Id::HIncrBy => "hincrby",
            Id::HIncrByFloat => "hincrbyfloat",
            Id::HDel | Id::HGetDel => "hdel",
            Id::HPersist => "hpersist",
            Id::HGetEx => self.field_expiry_event().unwrap_or("hpersist"),
            Id::HExpire | Id::HPExpire | Id::HExpireAt | Id::HPExpireAt => {
                let deletes = matches!(self.reply, Reply::Array(all) if all.contains(&DELETED));
                if deletes { "hdel" } else { "hexpire" }
            }
            _ => return None,
        })
    }

    fn sorted_set_rule(&self) -> Option<Rule> {
        let modifies = |name| Rule::Modifies((SORTED_SET, name));
        let replaces = |name| Rule::Replaces((SORTED_SET, name));
        Some(match self.id {
            // With INCR, the reply is the new score.
            Id::ZAdd if !matches!(self.reply, Reply::Integer(_)) => modifies("zincr"),
            Id::ZAdd | Id::GeoAdd => modifies("zadd"),
            Id::ZIncrBy => modifies("zincr"),
            Id::ZRem => modifies("zrem"),
            Id::ZMPop | Id::BZMPop if self.option_after_keys_is("MIN") => modifies("zpopmin"),
            Id::ZPopMin | Id::BZPopMin => modifies("zpopmin"),
            Id::ZPopMax | Id::BZPopMax | Id::ZMPop | Id::BZMPop => modifies("zpopmax"),
            Id::ZRemRangeByScore => modifies("zremrangebyscore"),
            Id::ZRemRangeByRank => modifies("zremrangebyrank"),
            Id::ZRemRangeByLex => modifies("zremrangebylex"),
            Id::ZUnionStore => replaces("zunionstore"),
            Id::ZInterStore => replaces("zinterstore"),
            Id::ZDiffStore => replaces("zdiffstore"),
            Id::ZRangeStore => replaces("zrangestore"),
            Id::GeoSearchStore => replaces("geosearchstore"),
            Id::GeoRadius | Id::GeoRadiusByMember => replaces("georadiusstore"),
            _ => return None,
        })
    }

    /// Whether the command is a SET or MSETEX with the option KEEPTTL.
    fn keeps_ttl(&self) -> bool {
        let mut at = match self.id {
            Id::Set => 3,
            Id::MSetEx => 2 + 2 * self.keys.len(),
            _ => return false,
        };
        while at < self.command.len() && !self.command.arg_is(at, "KEEPTTL") {
            let has_value = self.command.arg_is(at, "IFEQ") || self.command.arg_is(at, "IFNE");
            at += 1 + usize::from(has_value);
        }
        at < self.command.len()
    }

    /// Whether LMOVE or one of its variants pops from and pushes onto the same list.
    fn is_rotation(&self) -> bool {
        self.keys.first() == self.keys.get(1)
    }

    fn pop_of_move(&self) -> EventName {
        let is_left = matches!(self.id, Id::LMove | Id::BLMove) && self.command.arg_is(3, "LEFT");
        (LIST, if is_left { "lpop" } else { "rpop" })
    }

    /// Compares the argument that follows the keys of LMPOP, ZMPOP or their blocking variants.
    fn option_after_keys_is(&self, option: &str) -> bool {
        let first_key = if matches!(self.id, Id::BLMPop | Id::BZMPop) { 3 } else { 2 };
        self.command.arg_is(first_key + self.keys.len(), option)
    }

    /// The event for the expiry option of HGETEX or HSETEX. A time in the past deletes the fields.
    fn field_expiry_event(&self) -> Option<&'static str> {
        let latest_past =
            [("EX", 0), ("PX", 0), ("EXAT", self.now_ms / 1_000), ("PXAT", self.now_ms)];
        latest_past.into_iter().find_map(|(option, past)| {
            let time = parse_integer(self.command.arg(self.find_option(option)? + 1)?)?;
            Some(if time.cast_unsigned() <= past { "hdel" } else { "hexpire" })
        })
    }

    /// The position of `option` among the arguments between the key and the list of fields.
    fn find_option(&self, option: &str) -> Option<usize> {
        let positions = 2..self.command.len();
        let mut positions = positions.take_while(|at| !self.command.arg_is(*at, "FIELDS"));
        positions.find(|at| self.command.arg_is(*at, option))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_write_commands_have_a_rule() {
        for spec in COMMANDS {
            let command = &Command::new(&[spec.name]);
            let outcome = Outcome { id: spec.id, command, keys: &[], reply: &Reply::Ok, now_ms: 0 };
            for is_first in [true, false] {
                let has_rule = outcome.rule(is_first).is_some();
                assert_eq!(has_rule, spec.kind == Kind::Write, "{}", spec.name);
            }
        }
    }
}
