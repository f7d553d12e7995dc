mod cursor;
mod diagnostics;
mod discovery;
mod glob;
mod introspection;
mod pubsub;
mod server;
mod session;

use bytes::BytesMut;

use crate::redis::Reply;
use crate::{Command, CommandDecoder, Decoded, Limits, Protocol};

/// Parses an inline command.
fn command(line: &str) -> Command {
    let mut bytes = BytesMut::from(format!("{line}\r\n").as_bytes());
    match CommandDecoder::new(Limits::default()).decode(&mut bytes) {
        Ok(Some(Decoded::Command(command))) => command,
        other => panic!("{line}: {other:?}"),
    }
}

/// Encodes a reply on one line, with spaces in place of CRLF.
fn encoded(reply: &Reply, protocol: Protocol) -> String {
    let mut out = BytesMut::new();
    reply.encode(&mut out, protocol);
    String::from_utf8_lossy(&out).trim_end().replace("\r\n", " ")
}
