//! Shell. A shard's RESP server: the data thread, whose connections share one executor.

mod connection;
mod data_thread;
mod feed;
mod held;
mod lone_writer;
mod lookahead;
mod memory;
mod output;
mod parked;
mod prefetch;
mod readers;
mod recent_keys;
#[cfg(feature = "simulation")]
mod simulated;
mod socket;
mod wakeups;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use commands::ShardSession;
use net::{Acceptor, ClientRejector, StdListener, Stream, StreamListener};
use resp::redis::TOO_MANY_CLIENTS;
use shell::clock::{Clock as _, SystemClock};
use shell::drain::{self, Drain, DrainToken};
use store::BlockingLimit;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, LocalSet};
use tokio_util::task::LocalPoolHandle;

use crate::config::Config;
use crate::encryption;
use crate::executor::{ControlRequest, Executor};
use crate::metrics::Metrics;
use connection::Connection;
use data_thread::DataThread;
use lone_writer::InlineFsyncPolicy;

/// Everything that the data thread needs to run.
pub(crate) struct DataServer {
    pub(crate) listener: StdListener,
    pub(crate) executor: Executor,
    /// Requests from the control thread. The data thread exits only after all senders are dropped.
    pub(crate) requests: mpsc::UnboundedReceiver<ControlRequest>,
    pub(crate) config: Config,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) drain: DrainToken,
    /// Called once all connections have closed.
    pub(crate) on_drained: Box<dyn FnOnce() + Send>,
}

/// Receives the result of a [`DataServer`]. Closes without a value if the server panicked.
pub(crate) type DataServerExit = oneshot::Receiver<io::Result<()>>;

impl DataServer {
    /// Runs the server on a dedicated thread; see [`DataServer::serve`].
    pub(crate) fn start(self) -> io::Result<DataServerExit> {
        let (exit_tx, exit_rx) = oneshot::channel();
        let run = move || drop(exit_tx.send(self.run()));
        std::thread::Builder::new().name("data".into()).spawn(run)?;
        Ok(exit_rx)
    }

    /// Runs the server on a thread of the pool.
    pub(crate) fn start_on(self, threads: &LocalPoolHandle) -> DataServerExit {
        let (exit_tx, exit_rx) = oneshot::channel();
        threads.spawn_pinned(move || async move { drop(exit_tx.send(self.serve().await)) });
        exit_rx
    }

    fn run(self) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(readers::max_blocking_threads(self.config.memory.budget_bytes()))
            .enable_all()
            .build()?;
        // Spawn a task, because a `LocalSet` polls its main future whenever it polls any task.
        let task = async {
            shell::task::spawn_local(self.serve_with(Some(InlineFsyncPolicy::default()))).await?
        };
        runtime.block_on(LocalSet::new().run_until(task))
    }

    /// Serves until the connections are drained and all request senders are dropped, then seals the
    /// remaining writes. Must run inside a `LocalSet`.
    pub(crate) async fn serve(self) -> io::Result<()> {
        self.serve_with(None).await
    }

    /// Pass a `lone_writer` only on a dedicated thread, because it blocks the thread on fsync.
    async fn serve_with(self, lone_writer: Option<InlineFsyncPolicy>) -> io::Result<()> {
        let Self { listener, executor, requests, config, metrics, drain, on_drained } = self;
        listener.set_nonblocking(true)?;
        let listener = StreamListener::from_std(listener)?;
        let thread = Rc::new(DataThread::new(executor, config, metrics, drain));
        let sealing = Rc::clone(&thread);
        let sealing =
            shell::task::spawn_local(async move { sealing.run_sealer(lone_writer).await });
        let timers = Rc::clone(&thread);
        let timers = shell::task::spawn_local(async move {
            tokio::join!(timers.run_timers(), timers.cut_off_absent_feeds());
        });
        let control_task =
            shell::task::spawn_local(serve_control_requests(Rc::clone(&thread), requests));
        accept(&thread, listener).await;
        on_drained();
        control_task.await.map_err(io::Error::other)?;
        sealing.abort();
        timers.abort();
        // Wait for the aborted tasks, so that their references to the store are dropped.
        let _ = sealing.await;
        let _ = timers.await;
        thread.executor.borrow_mut().seal(BlockingLimit::None);
        thread.readers.wait_until_idle().await;
        Ok(())
    }
}

async fn serve_control_requests(
    thread: Rc<DataThread>,
    mut requests: mpsc::UnboundedReceiver<ControlRequest>,
) {
    while let Some(mut request) = requests.recv().await {
        thread.delay_freeze(&mut request);
        let mut executor = thread.executor.borrow_mut();
        let should_retry_held = executor.control(request);
        // No reply waits for the events of expiry and eviction, unless it depends on their keys.
        executor.state.deliveries().end_request();
        if executor.has_open_writes() {
            thread.seal_soon();
        }
        drop(executor);
        thread.check_locks();
        if should_retry_held {
            thread.retry_tx.send_replace(());
        }
    }
}

/// Accepts connections until the drain starts, then waits for them to close.
async fn accept(thread: &Rc<DataThread>, listener: StreamListener) {
    let mut clients = Clients::new(thread);
    let (mut acceptor, tls) = (Acceptor::new(listener), &thread.config.access.tls);
    loop {
        tokio::select! {
            () = thread.drain.signaled() => break,
            () = tls.plaintext_ends(), if clients.plaintext.is_some() => clients.plaintext = None,
            Some(_) = clients.connections.join_next() => {}
            (stream, address) = acceptor.accept() => clients.admit(stream, address),
        }
    }
    acceptor.into_backlog().for_each(|(stream, address)| clients.admit(stream, address));
    clients.drain().await;
}

struct Clients<'a> {
    thread: &'a Rc<DataThread>,
    connections: JoinSet<()>,
    /// Drains the plaintext connections when it is dropped. They do not each watch the TLS mode,
    /// which would add work to every command.
    plaintext: Option<Drain>,
    rejector: ClientRejector,
    n_accepted: u64,
    clock: SystemClock,
}

impl<'a> Clients<'a> {
    fn new(thread: &'a Rc<DataThread>) -> Self {
        let (connections, rejector) =
            (JoinSet::new(), ClientRejector::new(thread.config.access.tls.clone()));
        Self {
            thread,
            connections,
            plaintext: None,
            rejector,
            n_accepted: 0,
            clock: SystemClock::new(),
        }
    }

    fn admit(&mut self, stream: Stream, address: SocketAddr) {
        let Self { thread, connections, plaintext, rejector, n_accepted, clock } = self;
        let max = thread.max_connections;
        if connections.len() >= max {
            rejector.reject(stream, max, TOO_MANY_CLIENTS);
            thread.metrics.refused_connections.inc();
            return;
        }
        *n_accepted += 1;
        let session = open_session(thread, &stream, address, *n_accepted, clock.unix_ms());
        let plaintext = plaintext.get_or_insert_with(|| drain::channel().0).token();
        let thread = Rc::clone(thread);
        connections.spawn_local(shell::task::inherit(async move {
            let Some(stream) = handshake(&thread, stream).await else { return };
            let drain = if stream.is_plaintext_tcp() { plaintext } else { thread.drain.clone() };
            let id = session.client.id();
            let connection = Connection::new(Rc::clone(&thread), stream, drain, session);
            serve_connection(&thread, connection, address).await;
            thread.mailboxes.close(id);
            thread.executor.borrow_mut().forget_connection(id);
            thread.executor.borrow_mut().state.remove_router_limit(id);
            thread.check_locks();
        }));
    }

    async fn drain(mut self) {
        self.plaintext = None;
        let all_ended = async { while self.connections.join_next().await.is_some() {} };
        if tokio::time::timeout(self.thread.config.connections_drain_wait(), all_ended)
            .await
            .is_err()
        {
            let connections = self.connections.len();
            tracing::warn!(connections, "drain timed out; closing the remaining connections");
            self.connections.shutdown().await;
        }
    }
}

/// Accepts TLS or plaintext, as the mode allows. A silent peer does not delay a shutdown.
async fn handshake(thread: &DataThread, stream: Stream) -> Option<Stream> {
    thread.drain.until_signaled(encryption::accept_client(&thread.config.access.tls, stream)).await
}

fn open_session(
    thread: &DataThread,
    stream: &Stream,
    address: SocketAddr,
    id: u64,
    now_ms: u64,
) -> ShardSession {
    let local = stream.local_addr().map(|local| local.to_string()).unwrap_or_default();
    let session = resp::redis::Session::new(id, address.to_string(), local, now_ms);
    let requires_password = thread.executor.borrow().requires_password();
    ShardSession::new(if requires_password { session.locked() } else { session })
        .without_documents()
}

async fn serve_connection(thread: &DataThread, connection: Connection, client: SocketAddr) {
    thread.metrics.total_connections.inc();
    thread.metrics.connections.inc();
    match connection.run().await {
        Ok(None) => {}
        Ok(Some(reason)) => {
            tracing::warn!(%client, %reason, "disconnecting a client");
            thread.metrics.disconnected.inc();
        }
        Err(error) => tracing::debug!(%error, "client connection failed"),
    }
    thread.metrics.connections.dec();
}

#[cfg(test)]
mod tests;
