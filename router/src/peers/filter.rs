//! Pure. The clients that CLIENT LIST or CLIENT KILL selects.

use std::borrow::Cow;
use std::collections::BTreeSet;

use resp::Command;
use resp::commands::arity_error;
use resp::redis::{SYNTAX_ERROR, Session, parse_integer};
use serde::{Deserialize, Serialize};

/// Maximum size of a command with a filter, in bytes, since every worker gets a copy.
const MAX_COMMAND_BYTES: usize = 64 << 10;

/// The text of an error reply.
type ErrorText = Cow<'static, str>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ClientType {
    Normal,
    PubSub,
    /// Either end of Redis replication, which no client of ringkv is.
    Replication,
}

/// Conditions that a client must all meet.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClientFilter {
    ids: Option<BTreeSet<u64>>,
    skipped_id: Option<u64>,
    client_type: Option<ClientType>,
    address: Option<String>,
    local_address: Option<String>,
    pub(crate) user: Option<String>,
    min_age_seconds: u64,
}

impl ClientFilter {
    /// Matches the client with this ID, if it is one of this user's.
    pub(crate) fn of_client(id: u64, user: String) -> Self {
        Self { ids: Some([id].into()), user: Some(user), ..Self::default() }
    }

    /// Parses CLIENT LIST. A reader or a writer sees only the connections of their user.
    pub(crate) fn of_list(command: &Command, caller: &Session) -> Result<Self, ErrorText> {
        check_size(command)?;
        let user = (!caller.rights().sees_other_users()).then(|| caller.user_name().to_owned());
        let mut filter = Self { user, ..Self::default() };
        match command.len() {
            2 => {}
            4 if command.arg_is(2, "TYPE") => {
                filter.client_type = Some(parse_type(command.arg(3).unwrap_or_default())?);
            }
            4.. if command.arg_is(2, "ID") => {
                let ids = command.args().skip(3).map(parse_integer);
                let ids: Option<BTreeSet<u64>> = ids.map(|id| id.map(i64::cast_unsigned)).collect();
                filter.ids = Some(ids.ok_or("ERR Invalid client ID")?);
            }
            _ => return Err(SYNTAX_ERROR.into()),
        }
        Ok(filter)
    }

    /// Parses CLIENT KILL, with either an address or pairs of filters and values.
    pub(crate) fn of_kill(command: &Command, caller: &Session) -> Result<Self, ErrorText> {
        check_size(command)?;
        let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
        match command.len() {
            ..=2 => return Err(arity_error("client|kill").into()),
            3 => return Ok(Self { address: command.arg(2).map(text), ..Self::default() }),
            _ => {}
        }
        let positive = |number: i64| u64::try_from(number).ok().filter(|number| *number > 0);
        let mut filter = Self { skipped_id: Some(caller.id()), ..Self::default() };
        let mut words = command.args().skip(2);
        while let Some(name) = words.next() {
            let value = words.next().ok_or(SYNTAX_ERROR)?;
            match name.to_ascii_lowercase().as_slice() {
                b"id" => {
                    let id = parse_integer(value).and_then(positive);
                    filter.ids = Some([id.ok_or("ERR client-id should be greater than 0")?].into());
                }
                b"maxage" => {
                    let age = parse_integer(value);
                    let age = age.ok_or("ERR maxage is not an integer or out of range")?;
                    filter.min_age_seconds =
                        positive(age).ok_or("ERR maxage should be greater than 0")?;
                }
                b"type" => filter.client_type = Some(parse_type(value)?),
                b"addr" => filter.address = Some(text(value)),
                b"laddr" => filter.local_address = Some(text(value)),
                b"user" => filter.user = Some(text(value)),
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => {
                    filter.skipped_id = Some(caller.id());
                }
                b"skipme" if value.eq_ignore_ascii_case(b"no") => filter.skipped_id = None,
                _ => return Err(SYNTAX_ERROR.into()),
            }
        }
        Ok(filter)
    }

    /// Whether the filter names one client, so that the first match is the only one.
    pub(crate) fn is_unique(&self) -> bool {
        self.ids.as_ref().is_some_and(|ids| ids.len() == 1) || self.address.is_some()
    }

    /// Whether the filter selects this client at the Unix time `now_ms`.
    pub(crate) fn matches(&self, session: &Session, now_ms: u64) -> bool {
        let is_subscriber = session.subscriptions.n_bytes() > 0;
        let client_type = if is_subscriber { ClientType::PubSub } else { ClientType::Normal };
        self.ids.as_ref().is_none_or(|ids| ids.contains(&session.id()))
            && self.skipped_id != Some(session.id())
            && self.client_type.is_none_or(|wanted| wanted == client_type)
            && self.address.as_ref().is_none_or(|it| it == session.client_address())
            && self.local_address.as_ref().is_none_or(|it| it == session.local_address())
            && self.user.as_ref().is_none_or(|it| !session.is_locked() && it == session.user_name())
            && session.age_seconds(now_ms) >= self.min_age_seconds
    }

    /// The memory that the filter holds, in bytes.
    pub(super) fn n_bytes(&self) -> usize {
        let texts = [&self.address, &self.local_address, &self.user].into_iter().flatten();
        let n_ids = self.ids.as_ref().map_or(0, BTreeSet::len);
        texts.map(String::len).sum::<usize>() + n_ids * size_of::<u64>()
    }
}

fn check_size(command: &Command) -> Result<(), ErrorText> {
    if command.raw().len() <= MAX_COMMAND_BYTES {
        return Ok(());
    }
    Err(format!("ERR the filters are over the limit of {MAX_COMMAND_BYTES} bytes; use fewer")
        .into())
}

fn parse_type(word: &[u8]) -> Result<ClientType, ErrorText> {
    match word.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(ClientType::Normal),
        b"pubsub" => Ok(ClientType::PubSub),
        b"master" | b"replica" | b"slave" => Ok(ClientType::Replication),
        _ => Err(format!("ERR Unknown client type '{}'", word.escape_ascii()).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The IDs that a command of client 1 selects at 10 s, or its error.
    fn select(line: &str) -> String {
        let session = |id: u64| {
            Session::new(id, format!("client:{id}"), format!("router:{}", id % 2), id * 1_000)
        };
        let sessions = [session(1), session(2), session(3).locked()];
        let command = Command::new(&Vec::from_iter(["CLIENT"].into_iter().chain(line.split(' '))));
        let parse =
            if command.arg_is(1, "KILL") { ClientFilter::of_kill } else { ClientFilter::of_list };
        match parse(&command, &sessions[0]) {
            Ok(filter) => {
                let selected = sessions.iter().filter(|session| filter.matches(session, 10_000));
                selected.map(|session| session.id().to_string()).collect()
            }
            Err(error) => error.into_owned(),
        }
    }

    #[test]
    fn filters_select_as_in_redis() {
        for (line, expected) in [
            ("LIST", "123"),
            ("LIST TYPE normal", "123"),
            ("LIST TYPE pubsub", ""),
            ("LIST TYPE replica", ""),
            ("LIST ID 3 1 -1 9", "13"),
            ("LIST ID x", "ERR Invalid client ID"),
            ("LIST TYPE x", "ERR Unknown client type 'x'"),
            ("LIST ID", SYNTAX_ERROR),
            ("KILL client:1", "1"),
            ("KILL ADDR client:1", ""),
            ("KILL ADDR client:1 SKIPME no", "1"),
            ("KILL LADDR router:1", "3"),
            ("KILL ID 2", "2"),
            ("KILL USER default", "2"),
            ("KILL MAXAGE 8 SKIPME no", "12"),
            ("KILL TYPE normal MAXAGE 8", "2"),
            ("KILL", "ERR wrong number of arguments for 'client|kill' command"),
            ("KILL ID 0", "ERR client-id should be greater than 0"),
            ("KILL MAXAGE x", "ERR maxage is not an integer or out of range"),
            ("KILL MAXAGE -1", "ERR maxage should be greater than 0"),
            ("KILL ID 2 TYPE", SYNTAX_ERROR),
            ("KILL SKIPME maybe", SYNTAX_ERROR),
        ] {
            assert_eq!(select(line), expected, "{line}");
        }
        let long = select(&format!("KILL ADDR {}", "x".repeat(MAX_COMMAND_BYTES)));
        assert!(long.contains("over the limit"), "{long}");
    }
}
