//! Pure. The subcommands of CLIENT that concern only the caller's connection.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;

use super::{Session, protocol_number};
use crate::commands::{COMMANDS, Id, Kind, arity_error, unknown_subcommand_error};
use crate::redis::pubsub::TopicKind;
use crate::redis::{CommandResult, Reply, SYNTAX_ERROR};
use crate::{Command, is_keyword};

const CLIENT_HELP: &str = "\
CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:
CAPA <capability> [...]
    Announce capabilities of the client. None has an effect.
GETNAME
    Return the name of the current connection.
ID
    Return the ID of the current connection.
INFO
    Return information about the current connection.
KILL <ip:port>
KILL <ID|TYPE|USER|ADDR|LADDR|MAXAGE|SKIPME> <value> [...]
    Close the connections that match all filters, on every router.
LIST [TYPE <NORMAL|PUBSUB>] [ID <id> ...]
    Return information about the connections of every router. Only admins see other users.
NO-TOUCH <ON|OFF>
    Control whether reads within one key or hash tag count as accesses for eviction.
REPLY <ON|OFF|SKIP>
    Control whether the current connection gets replies.
SETNAME <name>
    Assign the name <name> to the current connection.
SETINFO <LIB-NAME|LIB-VER> <value>
    Set the name or version of the client library.
TRACKING <ON|OFF> [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN] [OPTOUT] [NOLOOP]
    Control the invalidations for a client-side cache.
CACHING <YES|NO>
    Track, or do not track, the keys of the next command in OPTIN or OPTOUT mode.
GETREDIR
TRACKINGINFO
    Return the tracking state of the current connection.
UNBLOCK <id> [TIMEOUT|ERROR]
    End the blocking command of a client.
HELP
    Print this help.";

/// CLIENT LIST shows only this many bytes of a name, so that no client can make the list too long.
const MAX_SHOWN_NAME_BYTES: usize = 1_024;

/// What CLIENT LIST shows about a connection in addition to its [`Session`].
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionStatus {
    /// The time since the client last sent anything.
    pub idle: Duration,
    /// The name of the client's last command.
    pub command: Option<&'static str>,
    /// The name of that command's subcommand.
    pub subcommand: Option<&'static str>,
    /// Whether the client waits in a blocking command.
    pub is_blocked: bool,
    /// Whether the client has sent MONITOR.
    pub is_monitor: bool,
    /// If tracking is on, the ID of the client that gets the invalidations, or 0 for this one.
    pub redirect: Option<u64>,
    /// The size of the input that has not been decoded, in bytes.
    pub input_bytes: usize,
    /// The size of the commands that have no reply yet, in bytes.
    pub command_bytes: usize,
    /// The size of the replies that have not been written, in bytes.
    pub output_bytes: usize,
}

impl Session {
    pub(super) fn client(&mut self, command: &Command, now_ms: u64) -> CommandResult {
        let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
        let words = command.len();
        let arg = |position| command.arg(position).unwrap_or_default();
        let on_off = |position| is_keyword(arg(position), "ON") || is_keyword(arg(position), "OFF");
        match (subcommand.as_slice(), words) {
            (b"id", 2) => Ok(Reply::Integer(i64::try_from(self.id).unwrap_or(i64::MAX))),
            (b"getname", 2) if self.name.is_empty() => Ok(Reply::Null),
            (b"getname", 2) => Ok(Reply::Bulk(self.name.clone())),
            (b"setname", 3) => self.set_name(arg(2)),
            (b"setinfo", 4) => self.set_info(arg(2), arg(3)),
            // Routers answer these themselves. A shard shows only the caller.
            (b"info", 2) | (b"list", 2..) => {
                let status = ConnectionStatus { command: Some("client"), ..Default::default() };
                Ok(Reply::Verbatim(self.describe(now_ms, &status)))
            }
            // Valkey defines only `redirect`, and a router never redirects a client.
            (b"capa", 3..) => Ok(Reply::Ok),
            (b"getredir", 2) => Ok(Reply::Integer(-1)),
            (b"no-evict", 3) if on_off(2) => Ok(Reply::Ok),
            (b"no-touch", 3) if on_off(2) => {
                self.is_no_touch = is_keyword(arg(2), "ON");
                Ok(Reply::Ok)
            }
            (b"reply", 3) if is_keyword(arg(2), "ON") => Ok(Reply::Ok),
            (b"no-evict" | b"no-touch" | b"reply", 3) => Err(SYNTAX_ERROR.into()),
            (b"help", 2) => Ok(Reply::lines(CLIENT_HELP)),
            (
                b"id" | b"getname" | b"setname" | b"setinfo" | b"info" | b"getredir" | b"no-evict"
                | b"no-touch" | b"reply" | b"capa" | b"help",
                _,
            ) => {
                let name = format!("client|{}", String::from_utf8_lossy(&subcommand));
                Err(arity_error(&name).into())
            }
            _ => Err(unknown_subcommand_error("client", arg(1)).into()),
        }
    }

    /// Whether CLIENT NO-TOUCH is on, and the command is one that uses keys.
    #[inline]
    pub fn is_no_touch(&self, id: Id) -> bool {
        let kind = || COMMANDS.get(id as usize).map(|spec| spec.kind);
        self.is_no_touch
            && (matches!(id, Id::Exec | Id::RingkvExec)
                || matches!(kind(), Some(Kind::Read | Kind::Write)))
    }

    pub(super) fn set_name(&mut self, name: &[u8]) -> CommandResult {
        check_printable(name, "Client names")?;
        self.name = Bytes::copy_from_slice(name);
        Ok(Reply::Ok)
    }

    fn set_info(&mut self, option: &[u8], value: &[u8]) -> CommandResult {
        let field = if is_keyword(option, "LIB-NAME") {
            &mut self.library_name
        } else if is_keyword(option, "LIB-VER") {
            &mut self.library_version
        } else {
            let option = String::from_utf8_lossy(option);
            return Err(format!("ERR Unrecognized option '{option}'").into());
        };
        check_printable(value, "lib-name and lib-ver")?;
        *field = Bytes::copy_from_slice(value);
        Ok(Reply::Ok)
    }

    /// The connection's line in CLIENT LIST, at the Unix time `now_ms`. Client libraries require
    /// some fields for buffers that ringkv does not have, which are 0.
    pub fn describe(&self, now_ms: u64, status: &ConnectionStatus) -> String {
        let ConnectionStatus { input_bytes, command_bytes, output_bytes, .. } = *status;
        let shown = |name: &Bytes| {
            String::from_utf8_lossy(name.get(..MAX_SHOWN_NAME_BYTES).unwrap_or(name)).into_owned()
        };
        let [sub, psub, ssub] = TopicKind::ALL.map(|kind| self.subscriptions.count(kind));
        let queued = self.is_in_multi().then_some(self.transaction.commands.len());
        let queued = queued.map_or(-1, |queued| i64::try_from(queued).unwrap_or(i64::MAX));
        let subcommand = status.subcommand.map(|name| format!("|{name}")).unwrap_or_default();
        format!(
            "id={id} addr={addr} laddr={laddr} fd=-1 name={name} age={age} idle={idle} \
             flags={flags} db={db} sub={sub} psub={psub} ssub={ssub} multi={queued} watch={watch} \
             qbuf={input_bytes} qbuf-free=0 argv-mem={command_bytes} multi-mem={multi_bytes} rbs=0 \
             rbp=0 obl=0 oll=0 omem={output_bytes} tot-mem={total_bytes} events=r \
             cmd={command}{subcommand} user={user} redir={redirect} resp={resp} \
             lib-name={library} lib-ver={version}\n",
            id = self.id,
            addr = self.client_address,
            laddr = self.local_address,
            name = shown(&self.name),
            age = self.age_seconds(now_ms),
            idle = status.idle.as_secs(),
            flags = self.flags(status),
            db = self.database,
            watch = self.transaction.watched.len(),
            multi_bytes = self.transaction.n_bytes(),
            total_bytes = input_bytes + command_bytes + output_bytes + self.queued_bytes(),
            command = status.command.unwrap_or("NULL"),
            user = self.user_name(),
            redirect = status.redirect.map_or(-1, u64::cast_signed),
            resp = protocol_number(self.protocol),
            library = shown(&self.library_name),
            version = shown(&self.library_version),
        )
    }

    fn flags(&self, status: &ConnectionStatus) -> String {
        let flags = [
            ('O', status.is_monitor),
            ('P', self.subscriptions.n_bytes() > 0),
            ('x', self.is_in_multi()),
            ('b', status.is_blocked),
            ('t', status.redirect.is_some()),
            ('T', self.is_no_touch),
        ];
        let set: String =
            flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).collect();
        if set.is_empty() { "N".to_owned() } else { set }
    }
}

pub(super) fn check_printable(word: &[u8], what: &str) -> Result<(), Cow<'static, str>> {
    if word.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Ok(());
    }
    Err(format!("ERR {what} cannot contain spaces, newlines or special characters.").into())
}
