//! Pure. What the scripts of a request have done that belongs in the audit log (ADR 86).

use resp::commands::Denial;
use serde::{Deserialize, Serialize};

/// Further kinds of refusals are told apart only by their reason.
const MAX_REFUSALS: usize = 16;
/// Further combinations of a script, a command and a database are only counted.
const MAX_WRITE_GROUPS: usize = 32;
/// Further keys are only counted once those of a report have this many bytes.
const MAX_KEYS_BYTES: usize = 4 << 10;
/// How much of one key is kept.
const MAX_KEY_BYTES: usize = 1 << 10;

/// What was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// A login.
    Auth,
    /// A command or a subcommand.
    Command,
    /// A key or a database.
    Key,
    /// A channel.
    Channel,
}

/// Calls of one command by one script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptCall {
    /// The script's SHA-1 digest, or the function's name.
    pub script: String,
    /// The command, such as `del` or `config|set`.
    pub command: String,
    /// The database that was selected.
    pub database: u8,
}

/// Calls that the user's rights have forbidden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedCalls {
    /// Its names are empty if the report had no room for them, and so is the object.
    pub call: ScriptCall,
    /// The kind of the object.
    pub reason: Reason,
    /// The forbidden command, key or channel.
    pub object: String,
    /// The number of calls.
    pub count: u64,
}

/// Calls that have written audited keys, which their script does not declare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenKeys {
    /// What has written them.
    pub call: ScriptCall,
    /// The first keys, each once.
    pub keys: Vec<Vec<u8>>,
    /// The number of writes to further keys.
    pub n_more: usize,
}

/// The refusals and the audited writes in one run of a request. Its encoding is shorter than
/// [`resp::PIECE_BYTES`], so a router receives it without reserving memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptReport {
    /// The [ID](resp::redis::User::id_of) of the user who has sent the request.
    pub user: u32,
    /// The refusals, including those that a script has caught.
    pub refusals: Vec<RefusedCalls>,
    /// The writes, unless the request was aborted.
    pub writes: Vec<WrittenKeys>,
    /// The number of writes for whose calls there was no room.
    pub n_omitted_writes: u64,
    #[serde(skip)]
    keys_bytes: usize,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 4] = [Self::Auth, Self::Command, Self::Key, Self::Channel];

    /// The reason and the object of a denial. A mistyped subcommand has none.
    pub fn of(denial: Denial) -> Option<(Self, String)> {
        Some(match denial {
            Denial::Command(operation) => (Self::Command, operation.to_string()),
            Denial::Key(key) => (Self::Key, key),
            Denial::Channel(channel) => (Self::Channel, channel),
            Denial::Database(database, _) => (Self::Key, format!("database {database}")),
            Denial::SortPattern => (Self::Key, "*".to_owned()),
            Denial::UnknownSubcommand(_) => return None,
        })
    }

    /// The name in ACL LOG.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
        }
    }

    /// The field of INFO that counts these refusals.
    pub const fn info_field(self) -> &'static str {
        match self {
            Self::Auth => "acl_access_denied_auth",
            Self::Command => "acl_access_denied_cmd",
            Self::Key => "acl_access_denied_key",
            Self::Channel => "acl_access_denied_channel",
        }
    }
}

impl ScriptReport {
    /// An empty report about a request of this user.
    pub fn new(user: u32) -> Self {
        Self { user, ..Self::default() }
    }

    /// Counts a forbidden call.
    pub fn add_refusal(&mut self, mut call: ScriptCall, reason: Reason, mut object: String) {
        let position = |call: &ScriptCall, object: &str| {
            let is_same =
                |it: &RefusedCalls| (&it.call, it.reason, &*it.object) == (call, reason, object);
            self.refusals.iter().position(is_same)
        };
        if self.refusals.len() >= MAX_REFUSALS && position(&call, &object).is_none() {
            (call, object) = (ScriptCall::default(), String::new());
        }
        match position(&call, &object).and_then(|position| self.refusals.get_mut(position)) {
            Some(known) => known.count += 1,
            None => self.refusals.push(RefusedCalls { call, reason, object, count: 1 }),
        }
    }

    /// Adds a write to an audited key.
    pub fn add_write(&mut self, call: ScriptCall, key: &[u8]) {
        let position = self.writes.iter().position(|it| it.call == call);
        let position = position.unwrap_or(self.writes.len());
        if position == self.writes.len() && position < MAX_WRITE_GROUPS {
            self.writes.push(WrittenKeys { call, keys: Vec::new(), n_more: 0 });
        }
        let key = key.get(..MAX_KEY_BYTES).unwrap_or(key);
        match self.writes.get_mut(position) {
            None => self.n_omitted_writes += 1,
            Some(group) if group.keys.iter().any(|known| known == key) => {}
            Some(group) if self.keys_bytes >= MAX_KEYS_BYTES => group.n_more += 1,
            Some(group) => {
                self.keys_bytes += key.len() + 1;
                group.keys.push(key.to_vec());
            }
        }
    }

    /// Forgets the writes, which have not taken effect.
    pub fn roll_back(&mut self) {
        *self = Self { refusals: std::mem::take(&mut self.refusals), ..Self::new(self.user) };
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::execution::Execution;

    #[test]
    fn a_report_counts_everything_within_its_size_limit() {
        const N_CALLS: usize = 1_000;
        let call = |number: usize| ScriptCall {
            script: format!("{:0128}", number % (2 * MAX_WRITE_GROUPS)),
            command: "georadiusbymember_ro".to_owned(),
            database: 15,
        };
        let mut report = ScriptReport::new(u32::MAX);
        for number in 0..N_CALLS {
            // JSON needs six bytes for this character.
            let object = format!("{number:\u{1}>128}");
            report.add_refusal(call(number), Reason::ALL[number % 4], object);
            report.add_write(call(number), &[&number.to_be_bytes()[..], &[0xff; 2_000]].concat());
        }
        assert_eq!(report.refusals.len(), MAX_REFUSALS + 4);
        assert_eq!(report.refusals.iter().map(|it| it.count).sum::<u64>(), N_CALLS as u64);
        let n_listed: usize = report.writes.iter().map(|it| it.keys.len() + it.n_more).sum();
        assert_eq!(n_listed + report.n_omitted_writes as usize, N_CALLS);

        let mut frame = BytesMut::new();
        Execution { time: None, report: Some(Box::new(report.clone())) }.encode(&mut frame, true);
        assert!(frame.len() < resp::PIECE_BYTES, "{}", frame.len());
        assert_eq!(Execution::parse_report(&frame).unwrap().writes, report.writes);
        report.roll_back();
        assert_eq!((report.writes.len(), report.n_omitted_writes), (0, 0));
        assert_eq!(report.refusals.len(), MAX_REFUSALS + 4);
    }
}
