//! Shell. Admits RESP connections: enforces the client limit, performs the TLS handshake, and
//! refuses plaintext where TLS is required.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use net::{ClientRejector, Refused, Stream, close};
use resp::redis::{TLS_REQUIRED, TOO_MANY_CLIENTS, limits_before_auth};
use resp::{CommandDecoder, Limits};
use shell::drain::DrainToken;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::data::admin_reserve::{self, ReservedClient};
use crate::data::client_task;
use crate::data::worker::Worker;

/// How long a refused plaintext connection stays open to get error replies.
const MAX_REFUSAL_TIME: Duration = Duration::from_secs(2);
/// Buffer space reserved for each read from a refused connection.
const READ_BYTES: usize = 4 * 1024;
/// How many connections beyond the client limit a thread examines at once.
const MAX_CANDIDATES: usize = 32;

/// Starts a task for each connection that a data thread accepts.
pub(crate) struct Admission {
    worker: Rc<Worker>,
    drain: DrainToken,
    rejector: ClientRejector,
    /// The connections that may yet turn out to be an admin's, oldest first. Dropping a sender
    /// closes its connection.
    candidates: VecDeque<oneshot::Sender<()>>,
    tasks: TaskTracker,
}

impl Admission {
    pub(crate) fn new(worker: Rc<Worker>, drain: DrainToken) -> Self {
        let rejector = ClientRejector::new(worker.thread.config.client_tls.clone());
        Self { worker, drain, rejector, candidates: VecDeque::new(), tasks: TaskTracker::new() }
    }

    /// Serves or rejects a connection. It counts against the client limit from now on, even before
    /// its handshake.
    pub(crate) fn admit(&mut self, stream: Stream) {
        let limit = self.worker.thread.config.clients_max;
        if !self.worker.thread.register_client(limit) {
            if self.worker.thread.router.accounts.are_required() {
                return self.admit_if_admin(stream);
            }
            self.worker.thread.count_refused_client();
            return self.rejector.reject(stream, limit, TOO_MANY_CLIENTS);
        }
        let (worker, drain) = (Rc::clone(&self.worker), self.drain.clone());
        self.tasks.spawn_local(async move {
            // Boxed, so that the state of the handshake is freed when it ends.
            let Some(stream) = Box::pin(negotiate(stream, &worker, drain)).await else {
                return worker.thread.unregister_client();
            };
            client_task::serve(stream, BytesMut::new(), None, &worker).await;
        });
    }

    /// Serves a connection beyond the client limit if it logs in as an admin. It displaces the
    /// oldest candidate if need be, so that a flood of silent connections keeps no admin out.
    fn admit_if_admin(&mut self, stream: Stream) {
        self.candidates.retain(|candidate| !candidate.is_closed());
        if self.candidates.len() >= MAX_CANDIDATES {
            self.candidates.pop_front();
        }
        let (candidate, displaced) = oneshot::channel();
        self.candidates.push_back(candidate);
        let worker = Rc::clone(&self.worker);
        self.tasks.spawn_local(async move {
            let admitted = tokio::select! {
                biased;
                admitted = Box::pin(admin_reserve::admit(stream, &worker.thread)) => admitted,
                _ = displaced => None,
            };
            let Some(ReservedClient { stream, input, permit }) = admitted else {
                return admin_reserve::record_refusal(&worker.thread);
            };
            client_task::serve(stream, input, Some(permit), &worker).await;
        });
    }

    /// Waits until all admitted connections have closed or moved.
    pub(crate) async fn finish(self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Returns the stream that carries the client's commands, or `None` if it is not to be served. A
/// drain closes a connection that has not got this far, as it closes any other idle one.
async fn negotiate(stream: Stream, worker: &Worker, drain: DrainToken) -> Option<Stream> {
    let accept = async {
        match worker.thread.config.client_tls.accept(stream).await {
            Ok(stream) => Some(stream),
            Err(Refused::Plaintext(mut stream)) => {
                // The connection is closed whether it fails, ends or times out.
                let _ = timeout(MAX_REFUSAL_TIME, refuse_commands(&mut stream, worker)).await;
                close(stream, TLS_REQUIRED).await;
                None
            }
            Err(Refused::Failed) => None,
        }
    };
    drain.until_signaled(accept).await
}

/// Answers every command with [`TLS_REQUIRED`]. One reply would not reach the user: clients start
/// with commands such as COMMAND DOCS or CLIENT SETINFO, and ignore their errors.
async fn refuse_commands(stream: &mut Stream, worker: &Worker) -> io::Result<()> {
    let mut decoder = CommandDecoder::new(limits_before_auth(Limits::default()));
    let mut input = BytesMut::new();
    loop {
        while decoder.decode(&mut input).map_err(io::Error::other)?.is_some() {
            worker.thread.counters.errors.observe(TLS_REQUIRED);
            stream.write_all(TLS_REQUIRED).await?;
        }
        stream.flush().await?;
        input.reserve(READ_BYTES);
        if stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}
