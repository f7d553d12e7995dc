//! Pure. SENTINEL, as a single Sentinel answers it whose primary never fails over.

use crate::Command;
use crate::commands::Id;
use crate::redis::subcommands::subcommand_error;
use crate::redis::{CommandResult, Reply};

use super::endpoint::Endpoint;

/// The events that make clients connect, and log in, to an address in the message.
const REDIRECTING_EVENTS: [&[u8]; 3] = [b"+switch-master", b"+sentinel", b"+reboot"];

/// Keeps a publisher from posing as Sentinel, whose events clients expect on the same port.
///
/// # Errors
/// Returns the text of the error reply if a message on `channel` could redirect clients.
pub fn check_not_sentinel_event(channel: &[u8]) -> Result<(), &'static str> {
    if REDIRECTING_EVENTS.contains(&channel) {
        return Err("ERR this channel is reserved for Sentinel's events; choose another name");
    }
    Ok(())
}

pub(super) fn execute(command: &Command, primary: &Endpoint, names: &[String]) -> CommandResult {
    let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
    match (subcommand.as_slice(), command.len()) {
        (b"masters" | b"primaries", 2) => {
            Ok(Reply::Array(names.iter().map(|name| state(Reply::text(name), primary)).collect()))
        }
        (b"master" | b"primary", 3) => Ok(state(Reply::value(command.arg_bytes(2)), primary)),
        (b"get-master-addr-by-name" | b"get-primary-addr-by-name", 3) => {
            let port = Reply::text(primary.port.to_string());
            Ok(Reply::Array(vec![Reply::text(&primary.host), port]))
        }
        (b"replicas" | b"slaves" | b"sentinels", 3) => Ok(Reply::Array(Vec::new())),
        (b"ckquorum", 3) => Ok(Reply::Simple("OK 1 usable Sentinels")),
        (b"myid", 2) => Ok(Reply::text(primary.node_id())),
        _ => Err(subcommand_error(Id::Sentinel, command)),
    }
}

/// Some clients read the first fields by position, so they are in Sentinel's order.
fn state(name: Reply, primary: &Endpoint) -> Reply {
    Reply::fields([
        ("name", name),
        ("ip", Reply::text(&primary.host)),
        ("port", Reply::text(primary.port.to_string())),
        ("runid", Reply::text(primary.node_id())),
        ("flags", Reply::text("master")),
        ("role-reported", Reply::text("master")),
        ("config-epoch", Reply::text("0")),
        ("num-slaves", Reply::text("0")),
        ("num-other-sentinels", Reply::text("0")),
        ("quorum", Reply::text("1")),
    ])
}
