//! Pure. Handles input that is not in the command table: unknown commands and HTTP requests.

use crate::Command;
use crate::commands::unknown_command_error;

use super::{Reply, Session};

const HTTP: &str = "ERR this port speaks the Redis protocol, not HTTP; closing the connection";

/// How to respond to a command that is not in the table.
#[derive(Clone, Debug, PartialEq)]
pub enum Unlisted {
    /// Send this reply.
    Reply(Reply),
    /// Send this reply and close the connection without reading further input. The input is an HTTP
    /// request, which a malicious web page may have made a browser send.
    Close(Reply),
}

impl Session {
    /// Decides how to respond to a command that is not in the table.
    pub fn handle_unlisted(&self, command: &Command) -> Unlisted {
        if command.name_is("POST") || command.name_is("HOST:") {
            return Unlisted::Close(Reply::Error(HTTP.into()));
        }
        let error = unknown_command_error(command.name(), command.args().skip(1));
        Unlisted::Reply(Reply::Error(error.into()))
    }
}
