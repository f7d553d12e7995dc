//! Shell. A data thread's main loop: accepts connections, installs routing tables, and drains.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::{join, join5};
use resp::Command;
use shell::drain::DrainToken;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use self::admission::Admission;
use self::client::SubmittedPipeline;
use self::inbox::InboxServer;
pub(crate) use self::listeners::Listeners;
use self::load_meter::LoadMeter;
use self::stall_clock::TICK_INTERVAL;
use self::thread::Thread;
use self::worker::Worker;
use crate::commands::scripts::QueuedScript;
use crate::memory::{Account, MAX_ALLOWANCE_BYTES, Usage};
use crate::peers;
use crate::routing::table::Table;

mod admin_reserve;
mod admission;
mod busy_poll;
mod cancellation;
mod channel;
pub(crate) mod client;
mod client_slot;
mod client_task;
mod dispatch;
mod function_store;
#[cfg(feature = "testing")]
pub mod hot_paths;
mod inbox;
mod listeners;
mod load_meter;
mod messaging;
mod monitors;
mod output;
mod rename;
mod script_store;
mod settings;
mod stall_clock;
mod standalone;
mod standby;
pub(crate) mod thread;
mod transactions;
mod upstream;
mod user_store;
mod worker;

/// How often a stopping router looks whether its last client has gone.
const CLIENTS_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Work from the HTTP server.
pub(crate) enum Request {
    /// A database, a command, and the channel for its reply and the account that holds it.
    Command(u8, Command, oneshot::Sender<(Bytes, Account)>),
    /// A pipeline. The permits count it against the router's limits until it has ended.
    Pipeline {
        pipeline: Box<SubmittedPipeline>,
        deadline: Instant,
        permits: Arc<[OwnedSemaphorePermit]>,
    },
}

/// A data thread's state, listener and input channels.
pub(crate) struct DataThread {
    pub(crate) thread: Thread,
    pub(crate) listeners: Listeners,
    pub(crate) tables: watch::Receiver<Arc<Table>>,
    pub(crate) requests: mpsc::Receiver<Request>,
    /// New scripts to store in the cluster. Set only on the thread that runs background work.
    pub(crate) new_scripts: Option<mpsc::Receiver<QueuedScript>>,
    pub(crate) drain: DrainToken,
    /// Enables busy polling ([`busy_poll`]). Requires a dedicated thread and a real clock.
    pub(crate) busy_polls: bool,
    /// The number of the [`standby`] worker, if the others share their threads with shards.
    pub(crate) standby: Option<usize>,
}

impl DataThread {
    /// Serves clients until the drain completes. Must be called inside a `LocalSet`.
    pub(crate) async fn serve(self) -> anyhow::Result<()> {
        let Self { thread, listeners, tables, requests, new_scripts, drain, busy_polls, standby } =
            self;
        let worker = Worker::new(
            thread,
            rename::spawn,
            function_store::spawn,
            client_task::call_in,
            dispatch::deliver,
        );
        let table_task = spawn_local(follow_tables(tables.clone(), Rc::clone(&worker)));
        let inbox = worker.thread.take_inbox().context("the worker has no inbox")?;
        let inbox = InboxServer::new(inbox, tables.clone(), &worker);
        standby.into_iter().for_each(|standby| standby::start(&worker, &inbox, standby));
        let inbox_task = spawn_local(inbox.serve());
        let background_task = new_scripts.map(|new| {
            let scripts = script_store::store_all(new, Rc::clone(&worker));
            let transactions = Rc::clone(&worker.transactions).recover_all();
            let Thread { router, config, .. } = &*worker.thread;
            let (config, terms) = (Arc::clone(config), Arc::clone(&router.terms));
            let relay = peers::link::run(Arc::clone(&router.peers), config, terms, tables);
            let renames = rename::recover_all(Rc::clone(&worker));
            let migration = settings::legacy::migrate(Rc::clone(&worker));
            let users = user_store::follow(Rc::clone(&worker));
            spawn_local(join5(scripts, renames, transactions, relay, join(migration, users)))
        });
        let batching_task = spawn_local(Rc::clone(&worker.transactions).run());
        spawn_local(tick(Rc::clone(&worker), standby.is_some()));
        if busy_polls {
            let thread = Rc::clone(&worker.thread);
            spawn_local(async move { thread.busy_poll.run(|| thread.now()).await });
        }
        let requests = spawn_local(serve_requests(requests, Rc::clone(&worker)));
        let mut admission = Admission::new(Rc::clone(&worker), drain.clone());
        let accepting =
            listeners.accept(&mut admission, &worker.thread.router.active_workers, &drain);
        accepting.await.context("register the RESP listener")?;
        worker.thread.router.peers.end_moves(worker.thread.number).await;
        worker.drain_clients();
        let wait = worker.thread.config.drain_timeout;
        // Busy clients never go idle, so stop reading from them halfway through the timeout. That
        // leaves time for their pending commands to finish.
        let (stop_reading_at, deadline) = (Instant::now() + wait / 2, Instant::now() + wait);
        spawn_local(stop_reading(stop_reading_at, Rc::clone(&worker)));
        let served = async {
            // The request channel closes when the HTTP server has stopped.
            let _ = requests.await;
            admission.finish().await;
            worker.wait_for_clients().await;
            worker.transactions.drain().await;
            if background_task.is_some() {
                leave_relay(&worker.thread).await;
            }
        };
        if tokio::time::timeout_at(deadline, served).await.is_err() {
            tracing::warn!("the drain timed out with commands still pending");
        }
        // The thread may be shared and outlive the router, so stop our tasks explicitly.
        table_task.abort();
        inbox_task.abort();
        batching_task.abort();
        if let Some(background_task) = background_task {
            background_task.abort();
        }
        worker.close_upstreams();
        Ok(())
    }
}

/// Waits for the clients of the other threads, which requests reach only through this one.
async fn leave_relay(thread: &Thread) {
    while thread.router.metrics.clients.load(Relaxed) > 0 {
        sleep(CLIENTS_CHECK_INTERVAL).await;
    }
    thread.router.peers.leave().await;
}

async fn follow_tables(mut tables: watch::Receiver<Arc<Table>>, worker: Rc<Worker>) {
    loop {
        let table = Arc::clone(&tables.borrow_and_update());
        worker.install(table);
        if tables.changed().await.is_err() {
            return;
        }
    }
}

async fn stop_reading(at: Instant, worker: Rc<Worker>) {
    tokio::time::sleep_until(at).await;
    worker.stop_reading_clients();
}

async fn tick(worker: Rc<Worker>, shares_threads: bool) {
    let period =
        TICK_INTERVAL.min(worker.thread.config.shard_timeout / 4).max(Duration::from_millis(1));
    let thread = &worker.thread;
    let mut meter = LoadMeter::start();
    while !worker.is_stopped() {
        sleep(period).await;
        user_store::extend_lease_while_busy(&worker, shares_threads);
        worker.tick();
        let sample = meter.sample(thread.busy_poll.take_polled_time());
        thread.router.active_workers.report(thread.number, sample);
    }
}

async fn serve_requests(mut requests: mpsc::Receiver<Request>, worker: Rc<Worker>) {
    while let Some(request) = requests.recv().await {
        let worker = Rc::clone(&worker);
        spawn_local(async move {
            match request {
                Request::Command(database, command, reply) => {
                    let bytes = client_task::submit(database, command, &worker).await;
                    let mut account = worker.thread.router.budget.account();
                    let replies = bytes.as_ref().map_or(0, Bytes::len);
                    if replies > MAX_ALLOWANCE_BYTES {
                        account.set(Usage { replies, ..Usage::default() });
                    }
                    // The HTTP client may have gone away, in which case nobody needs the reply.
                    bytes.map(|bytes| reply.send((bytes, account)));
                }
                Request::Pipeline { pipeline, deadline, permits } => {
                    client_task::run_pipeline(pipeline, deadline, &worker).await;
                    drop(permits);
                }
            }
        });
    }
}
