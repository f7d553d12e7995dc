//! Pure. A single command, and its keys.

use commands::collection::Work;
use commands::{CommandError, Context, Growth, Keyspace, ResolveKey};
use resp::Command;
use resp::commands::{
    CommandSpec, Family, Id, Keys, Kind, check_key_length, unknown_command_error,
};
use resp::redis::Reply;
use ring::KeyHash;
use store::RecordKey;
use transactions::Role;

use crate::limits::Limits;

/// The error for a command that the caller should have rejected.
pub(crate) const INVALID: &str = "ERR the command is not allowed in a transaction";

/// A command that has a valid number of arguments.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// The command as sent.
    pub command: &'a Command,
    /// Its row in the command table.
    pub spec: &'a CommandSpec,
    /// The result of [`collect_keys`].
    pub keys: &'a [RecordKey],
}

impl<'a> Call<'a> {
    /// Runs a key command other than a script.
    #[inline]
    pub fn run(
        self,
        keyspace: &'a mut dyn Keyspace,
        resolve_key: Option<ResolveKey<'a>>,
        limits: Limits,
    ) -> Result<Reply, CommandError> {
        let Self { command, spec, keys } = self;
        let Some(key) = keys.first() else { return Err(spec.arity_error().into()) };
        // A router may have queued the command before it knew the setting.
        if spec.is_json() && !key.database().is_some_and(|it| limits.documents.contains(it)) {
            return Err(unknown_command_error(command.name(), command.args().skip(1)).into());
        }
        if limits.closed.is_any() {
            self.check_open(&limits)?;
        }
        let mut ctx = Context {
            command,
            key,
            keys,
            resolve_key,
            keyspace,
            max_value_bytes: limits.max_value_bytes,
            max_reply_bytes: limits.max_reply_bytes,
            allows_prefix: limits.allows_prefix,
            pages_strings: limits.pages_strings,
            work: Work::within(limits.max_element_bytes()),
        };
        let result = commands::run(spec, &mut ctx);
        match result {
            // The store cannot name the key for every kind of damage to a collection.
            Err(CommandError::Store(error)) if keys.len() == 1 => Err(key.name_in(error).into()),
            _ => result,
        }
    }

    #[cold]
    fn check_open(self, limits: &Limits) -> Result<(), CommandError> {
        self.keys.iter().enumerate().try_for_each(|(index, key)| {
            let is_copied = self.spec.id == Id::Copy && index == 0;
            let writes = self.spec.kind == Kind::Write && !is_copied;
            key.database().map_or(Ok(()), |database| limits.check_open(database, writes))
        })
    }

    /// The room that the command needs on the disk. As in Redis, a script that has begun by
    /// removing something, such as a job from its queue, may go on to record that.
    #[inline]
    pub fn growth(self, script_has_written: bool) -> Growth {
        let growth = self.spec.growth(self.command);
        if script_has_written { growth.min(Growth::Incidental) } else { growth }
    }
}

/// Appends a command's record keys to `keys`, in order. Fails if a key is too long, or if MOVE or
/// COPY has invalid options.
#[inline]
pub fn collect_keys(
    command: &Command,
    spec: &CommandSpec,
    hash: KeyHash,
    keys: &mut Vec<RecordKey>,
) -> Result<(), CommandError> {
    let start = keys.len();
    let record_key = |key: &[u8], first: Option<&RecordKey>| {
        let build = |()| first.map_or_else(|| RecordKey::of(hash, key), |it| it.sibling(hash, key));
        check_key_length(key).map(build).map_err(CommandError::limit)
    };
    // Most commands have one key, for which the general iterator is measurably slower.
    if let Keys { first: 1, last: 1, .. } = spec.keys
        && let Some(key) = command.arg(1)
    {
        keys.push(record_key(key, None)?);
    } else {
        for index in spec.key_positions(command) {
            // The keys of a script usually share a tag. For MGET, looking for one does not pay.
            let first = keys.get(start).filter(|_| spec.is_script());
            let key = record_key(command.arg(index).unwrap_or_default(), first)?;
            keys.push(key);
        }
    }
    if matches!(spec.id, Id::Move | Id::Copy)
        && let Some((index, database)) = commands::destination(spec.id, command)?
    {
        keys.truncate(start + 1);
        let key = command.arg(index).unwrap_or_default();
        keys.push(RecordKey::of(KeyHash { database, ..hash }, key));
    }
    Ok(())
}

/// Whether a shard can run this command in its part of a unit: it is a command on keys that needs
/// no others than those that it declares, and nothing that only a router has.
pub fn suits_part(spec: &CommandSpec) -> bool {
    matches!(spec.kind, Kind::Read | Kind::Write)
        && spec.family().is_some()
        && (!spec.is_script() || matches!(spec.id, Id::Eval | Id::EvalRo))
        && !matches!(spec.id, Id::Sort | Id::SortRo | Id::Watch | Id::Object)
        && !spec.name.starts_with("ringkv.")
}

/// What a command means to the blocked clients that wait for its keys. A script has no role of its
/// own, but each of its calls has.
#[inline]
pub fn role_of(spec: &CommandSpec) -> Role {
    match spec.id {
        Id::LPush | Id::RPush | Id::LPushX | Id::RPushX | Id::ZAdd | Id::XAdd => Role::Push,
        // A woken client would get the same entries after these.
        Id::XRead | Id::XAck => Role::Waiter,
        _ if spec.is_script() => Role::Waiter,
        _ => Role::Rival,
    }
}

/// Whether a command, or a call of its script, may have the role [`Role::Rival`].
pub fn may_be_rival(spec: &CommandSpec) -> bool {
    spec.is_script() || role_of(spec) == Role::Rival
}

/// Whether the effect or the reply of a command may depend on the time, other than through the
/// expiry of its keys.
pub fn uses_time(Call { command, spec, .. }: Call<'_>) -> bool {
    match spec.id {
        Id::Set => (3..command.len()).any(|at| {
            command.arg_is(at, "EX")
                || command.arg_is(at, "PX")
                || command.arg_is(at, "EXAT")
                || command.arg_is(at, "PXAT")
        }),
        Id::SetEx | Id::PSetEx | Id::MSetEx | Id::GetEx | Id::Restore => true,
        Id::Expire | Id::PExpire | Id::ExpireAt | Id::PExpireAt | Id::Ttl | Id::PTtl => true,
        Id::HExpire | Id::HPExpire | Id::HExpireAt | Id::HPExpireAt | Id::HTtl | Id::HPTtl => true,
        Id::HSetEx | Id::HGetEx => true,
        _ => matches!(spec.family(), Some(Family::Stream | Family::Script)),
    }
}
