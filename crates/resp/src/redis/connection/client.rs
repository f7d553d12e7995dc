//! Pure. The subcommands of CLIENT that concern only the caller's connection.

use std::borrow::Cow;

use bytes::Bytes;

use super::{Session, protocol_number};
use crate::commands::{arity_error, unknown_subcommand_error};
use crate::redis::pubsub::TopicKind;
use crate::redis::{CommandResult, Reply, SYNTAX_ERROR};
use crate::{Command, is_keyword};

const CLIENT_HELP: &str = "\
CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:
GETNAME
    Return the name of the current connection.
ID
    Return the ID of the current connection.
INFO
    Return information about the current connection.
LIST
    Return information about the current connection; others are not shown.
SETNAME <name>
    Assign the name <name> to the current connection.
SETINFO <LIB-NAME|LIB-VER> <value>
    Set the name or version of the client library.
UNBLOCK <id> [TIMEOUT|ERROR]
    End the blocking command of a client of this router.
HELP
    Print this help.";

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
            (b"info", 2) | (b"list", 2..) => Ok(Reply::Verbatim(self.describe(now_ms))),
            (b"getredir", 2) => Ok(Reply::Integer(-1)),
            (b"no-evict" | b"no-touch", 3) if on_off(2) => Ok(Reply::Ok),
            (b"reply", 3) if is_keyword(arg(2), "ON") => Ok(Reply::Ok),
            (b"no-evict" | b"no-touch" | b"reply", 3) => Err(SYNTAX_ERROR.into()),
            (b"help", 2) => Ok(Reply::lines(CLIENT_HELP)),
            (
                b"id" | b"getname" | b"setname" | b"setinfo" | b"info" | b"getredir" | b"no-evict"
                | b"no-touch" | b"reply" | b"help",
                _,
            ) => {
                let name = format!("client|{}", String::from_utf8_lossy(&subcommand));
                Err(arity_error(&name).into())
            }
            _ => Err(unknown_subcommand_error("client", arg(1)).into()),
        }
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

    fn describe(&self, now_ms: u64) -> String {
        let age = now_ms.saturating_sub(self.connected_ms) / 1000;
        let text = String::from_utf8_lossy;
        let [sub, psub, ssub] = TopicKind::ALL.map(|kind| self.subscriptions.count(kind));
        let flags = if sub + psub + ssub > 0 { 'P' } else { 'N' };
        let queued = self.is_in_multi().then_some(self.transaction.commands.len());
        let queued = queued.map_or(-1, |queued| i64::try_from(queued).unwrap_or(i64::MAX));
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={age} idle=0 flags={flags} db={} sub={sub} \
             psub={psub} ssub={ssub} multi={queued} user={} resp={} lib-name={} lib-ver={}\n",
            self.id,
            self.client_address,
            self.local_address,
            text(&self.name),
            self.database,
            self.user_name(),
            protocol_number(self.protocol),
            text(&self.library_name),
            text(&self.library_version),
        )
    }
}

pub(super) fn check_printable(word: &[u8], what: &str) -> Result<(), Cow<'static, str>> {
    if word.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Ok(());
    }
    Err(format!("ERR {what} cannot contain spaces, newlines or special characters.").into())
}
