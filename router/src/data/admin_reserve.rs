//! Shell. Lets an admin in although the client limit has been reached.
//!
//! A connection gets a place in the reserve only once its first command has proved to be an admin's
//! login. Nobody else can therefore fill the reserve.

use std::time::Duration;

use bytes::BytesMut;
use net::{Refused, Stream, close};
use resp::commands::{Id, lookup};
use resp::redis::{PasswordCheck, Session, TOO_MANY_CLIENTS, limits_before_auth};
use resp::{Command, CommandDecoder, Decoded, Limits};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout_at};

use crate::accounts::Attempt;
use crate::audit::Caller;
use crate::data::thread::Thread;
use crate::user_clients::UserPermit;

/// The number of connections beyond the client limit.
const MAX_RESERVED_CLIENTS: usize = 16;
/// How many of those one admin may have, because an admin's application can leak too.
const MAX_RESERVED_CLIENTS_PER_USER: usize = 4;
/// The time for the TLS handshake and the login.
const MAX_LOGIN_TIME: Duration = Duration::from_secs(1);
/// Buffer space reserved for each read.
const READ_BYTES: usize = 1024;

/// A registered client that has a place in the reserve.
pub(super) struct ReservedClient {
    pub(super) stream: Stream,
    /// What it has sent. Nothing of that has been executed, not even the login.
    pub(super) input: BytesMut,
    pub(super) permit: UserPermit,
}

/// Admits an admin. Anyone else is told that the client limit has been reached.
pub(super) async fn admit(stream: Stream, thread: &Thread) -> Option<ReservedClient> {
    let deadline = Instant::now() + MAX_LOGIN_TIME;
    let stream = match timeout_at(deadline, thread.config.client_tls.accept(stream)).await.ok()? {
        Ok(mut stream) => {
            let read = timeout_at(deadline, read_command(&mut stream)).await;
            if let Ok(Some((command, rest))) = read
                && let Ok(Some(permit)) =
                    timeout_at(deadline, reserve(&command, &stream, thread)).await
            {
                let mut input = BytesMut::from(&command.raw()[..]);
                input.extend_from_slice(&rest);
                return Some(ReservedClient { stream, input, permit });
            }
            stream
        }
        Err(Refused::Plaintext(stream)) => stream,
        Err(Refused::Failed) => return None,
    };
    close(stream, TOO_MANY_CLIENTS).await;
    None
}

/// Returns the first command, and the input that has arrived after it.
async fn read_command(stream: &mut Stream) -> Option<(Command, BytesMut)> {
    let mut decoder = CommandDecoder::new(limits_before_auth(Limits::default()));
    let mut input = BytesMut::new();
    loop {
        match decoder.decode(&mut input).ok()? {
            Some(Decoded::Command(command)) => return Some((command, input)),
            Some(Decoded::Rejected(_)) => return None,
            None => input.reserve(READ_BYTES),
        }
        if stream.read_buf(&mut input).await.ok()? == 0 {
            return None;
        }
    }
}

/// Registers the client if `command` logs in an admin for whom the reserve has room.
async fn reserve(command: &Command, stream: &Stream, thread: &Thread) -> Option<UserPermit> {
    let id = lookup(command.name()).map(|spec| spec.id);
    let id = id.filter(|id| matches!(id, Id::Auth | Id::Hello))?;
    let (name, password) = Session::credentials_in(id, command)?;
    let address = stream.peer_addr().map(|address| address.to_string()).unwrap_or_default();
    let caller = Caller::new("RESP", address, b"");
    let attempt =
        Attempt { host: caller.host(), name: &name, password: &password, ignores_name: false };
    let admin = match thread.router.authenticate(attempt, &caller).await {
        PasswordCheck::Correct(user) if user.rights.is_unrestricted() => user,
        _ => return None,
    };
    let permit =
        thread.router.reserved_clients.acquire(&admin.name, MAX_RESERVED_CLIENTS_PER_USER)?;
    let limit = thread.config.clients_max.saturating_add(MAX_RESERVED_CLIENTS);
    thread.register_client(limit).then_some(permit)
}

/// Counts a connection that was not admitted, and logs who has the most.
pub(super) fn record_refusal(thread: &Thread) {
    thread.count_refused_client();
    let Some(times) = thread.router.refusal_log.lock().record() else { return };
    let (top_user, connections) = thread.router.user_clients.top_user().unwrap_or_default();
    tracing::warn!(
        limit = thread.config.clients_max,
        times,
        top_user = top_user.as_str(),
        connections,
        "too many clients; only admins can connect, and can make room with CLIENT KILL USER"
    );
}
