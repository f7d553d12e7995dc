//! Shell. The task that serves one client: reads commands, dispatches them, and writes replies.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use net::{Stream, close};
use renaming::Request;
use resp::commands::Id;
use resp::redis::{MARKER_DATABASE, OUTCOME_UNKNOWN, TLS_REQUIRED};
use resp::{Command, Value};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use crate::data::client::{Client, ClientState, Disconnected, Sink, SubmittedPipeline};
use crate::data::dispatch::DispatchContext;
use crate::data::thread::Thread;
use crate::data::worker::{MarkerReply, Worker};

/// Maximum number of reads before the task yields.
const MAX_ROUNDS: usize = 8;

/// Serves a RESP connection until it closes. `input` has already been read from it.
pub(crate) async fn serve(stream: Stream, input: BytesMut, worker: &Rc<Worker>) {
    let is_plaintext = stream.is_plaintext_tcp();
    let client = Client::new(Sink::Stream(stream), &worker.thread);
    client.state.borrow_mut().connection.start_with(input);
    // A separate task waits for the mode to change, so that commands pay nothing for it.
    let ending = is_plaintext.then(|| spawn_local(end_plaintext(Rc::clone(&client))));
    let plaintext_clients = &worker.thread.router.metrics.plaintext_clients;
    plaintext_clients.fetch_add(is_plaintext.into(), Relaxed);
    run(&client, worker).await;
    plaintext_clients.fetch_sub(is_plaintext.into(), Relaxed);
    if let Some(task) = ending {
        task.abort();
    }
}

/// Ends a plaintext client once TLS is required. The commands that were received in full still get
/// their replies. The error that follows answers the first command that was not executed.
async fn end_plaintext(client: Rc<Client>) {
    let thread = Rc::clone(&client.state.borrow().thread);
    thread.config.client_tls.plaintext_ends().await;
    client.state.borrow_mut().connection.end_with(TLS_REQUIRED);
    client.wake();
    // The client may be stuck sending a long pipeline, and then never reads its replies.
    sleep(thread.config.unread_timeout).await;
    let state = &mut *client.state.borrow_mut();
    let address = state.session.client_address();
    tracing::warn!(client = address, "disconnected a plaintext client with replies still pending");
    thread.counters.clients_disconnected.add(1);
    state.close();
    client.wake();
}

/// Runs a pipeline that arrived over HTTP, and abandons it at the deadline.
pub(crate) async fn run_pipeline(
    pipeline: Box<SubmittedPipeline>,
    deadline: Instant,
    worker: &Rc<Worker>,
) {
    let client = Client::new(Sink::Pipeline(pipeline), &worker.thread);
    client.state.borrow_mut().connection.stop_reading();
    let mut running = pin!(run(&client, worker));
    tokio::select! {
        // After a stall of this process, the deadline must be noticed before anything is sent.
        biased;
        () = sleep_until(deadline) => client.state.borrow_mut().close(),
        () = &mut running => return,
    }
    running.await;
}

/// Executes one command outside any RESP connection. Returns `None` if it gets no reply.
pub(crate) async fn submit(database: u8, command: Command, worker: &Rc<Worker>) -> Option<Bytes> {
    run_once(database, worker, |state, ctx| state.accept(command, ctx)).await.0
}

/// Executes a command in the marker database. An error is the text of a reply.
pub(crate) fn call_marker(command: Command, worker: &Rc<Worker>) -> MarkerReply<'_> {
    Box::pin(async move {
        let reply = submit(MARKER_DATABASE, command, worker).await;
        match reply.and_then(|reply| Value::parse(&reply).ok()) {
            Some(Value::Error(text)) => Err(String::from_utf8_lossy(&text).into_owned()),
            Some(value) => Ok(value),
            None => Err(format!("{OUTCOME_UNKNOWN}: the router is stopping")),
        }
    })
}

/// Like [`submit`], but for one step of a rename, which has reserved memory for a reply of
/// `reserved_bytes`. Also returns the size of a reply that has failed because it is larger.
pub(crate) async fn submit_step(
    request: &Request,
    reserved_bytes: usize,
    worker: &Rc<Worker>,
) -> (Option<Bytes>, Option<usize>) {
    let accept = |state: &mut ClientState, ctx: &DispatchContext| {
        state.memory.set_reserved_reply_bytes(reserved_bytes);
        state.accept_step(request, ctx);
    };
    run_once(request.rename.database, worker, accept).await
}

async fn run_once(
    database: u8,
    worker: &Rc<Worker>,
    accept: impl FnOnce(&mut ClientState, &DispatchContext),
) -> (Option<Bytes>, Option<usize>) {
    let (sender, reply) = oneshot::channel();
    let client = Client::new(Sink::Once(Some(sender)), &worker.thread);
    {
        let mut state = client.state.borrow_mut();
        state.connection.stop_reading();
        state.session.set_database(database);
        accept(&mut state, &DispatchContext { client: &client, worker, now: worker.thread.now() });
    }
    run(&client, worker).await;
    let exceeding_bytes = client.state.borrow().memory.exceeding_reply_bytes();
    (reply.await.ok(), exceeding_bytes)
}

async fn run(client: &Rc<Client>, worker: &Rc<Worker>) {
    let id = client.state.borrow().session.id();
    worker.register_client(id, client);
    let (mut timer, mut has_yielded) = (None, false);
    while !poll_fn(|cx| poll(client, worker, &mut timer, &mut has_yielded, cx)).await {
        // Let the runtime poll the socket again, in case more input has arrived.
        tokio::task::yield_now().await;
        has_yielded = true;
    }
    let stream = client.state.borrow_mut().connection.take_stream();
    client.state.borrow_mut().close();
    worker.transactions.cancel(id);
    client.state.borrow_mut().unregister(client, worker);
    if let Some((stream, final_bytes)) = stream {
        close(stream, final_bytes).await;
    }
    worker.unregister_client(id);
}

/// Returns `Ready(true)` when the client is finished. Returns `Ready(false)` if it appears idle
/// during shutdown; the caller then yields and polls again to confirm that.
fn poll(
    client: &Rc<Client>,
    worker: &Rc<Worker>,
    timer: &mut Option<Pin<Box<Sleep>>>,
    has_yielded: &mut bool,
    cx: &mut Context<'_>,
) -> Poll<bool> {
    client.waker.borrow_mut().clone_from(cx.waker());
    let mut has_read = false;
    for _ in 0..MAX_ROUNDS {
        let now = worker.thread.now();
        let state = &mut *client.state.borrow_mut();
        state.pump(&DispatchContext { client, worker, now });
        if std::mem::take(&mut has_read) {
            state.activity.record_input(now);
            worker.thread.busy_poll.on_input(state.session.id(), state.in_flight.count(), now);
        }
        let was_full = state.is_full();
        let was_at_limit = was_full && state.buffers().is_at_limit();
        if !state.connection.awaits_exec {
            state.flush(cx);
        }
        if state.connection.is_closed() {
            return Poll::Ready(true);
        }
        if (was_full && !state.is_full()) || (was_at_limit && !state.buffers().is_at_limit()) {
            // Buffered commands may have been waiting for this room.
            continue;
        }
        if state.thread.is_draining.get()
            && state.activity.has_just_run(Id::Exec)
            && state.is_idle()
        {
            // Another read could find the client's next WATCH, and so on until the deadline.
            state.connection.stop_reading();
        }
        if state.is_finished() {
            return Poll::Ready(true);
        }
        let is_paused = state.is_paused();
        if state.may_read() && (!is_paused || state.accounting().admit_read_ahead()) {
            let Thread { allowance, counters, .. } = &*state.thread;
            let allowance = allowance.get();
            if state.connection.poll_read(is_paused, allowance, counters, now, cx).is_ready() {
                (has_read, *has_yielded) = (true, false);
                continue;
            }
            if state.thread.is_draining.get() && state.is_idle() {
                if *has_yielded {
                    state.connection.stop_reading();
                }
                return Poll::Ready(*has_yielded);
            }
        } else {
            state.connection.patience.stop_listening();
        }
        match state.accounting().check_memory(now, cx) {
            Err(Disconnected) => return Poll::Ready(true),
            Ok(until) if !poll_timer(state, until, timer, cx) => return Poll::Pending,
            Ok(_) => {}
        }
    }
    if client.state.borrow_mut().accounting().check_memory(worker.thread.now(), cx).is_err() {
        return Poll::Ready(true);
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

/// Returns true if a stalled client should retry now, or the deadline `until` has passed.
fn poll_timer(
    state: &ClientState,
    until: Option<Instant>,
    timer: &mut Option<Pin<Box<Sleep>>>,
    cx: &mut Context<'_>,
) -> bool {
    let may_retry = state.may_retry();
    if may_retry
        && (state.routing.is_behind(state.thread.routing_generation())
            || state.retry.retry_at().is_none())
    {
        return true;
    }
    let retry_at = state.retry.retry_at().filter(|_| may_retry);
    let Some(at) = retry_at.into_iter().chain(until).min() else {
        *timer = None;
        return false;
    };
    let at = state.thread.stall_clock.to_system(at);
    let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(at)));
    if timer.deadline() != at {
        timer.as_mut().reset(at);
    }
    timer.as_mut().poll(cx).is_ready()
}
