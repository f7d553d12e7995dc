//! Shell. The task that serves one client: reads commands, dispatches them, and writes replies.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use net::{Stream, canonical, close};
use renaming::Request;
use resp::commands::Id;
use resp::redis::{MARKER_DATABASE, OUTCOME_UNKNOWN, TLS_REQUIRED};
use resp::{Command, Value, encode};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use crate::audit::Caller;
use crate::data::client::relocation::{Departure, MovingClient};
use crate::data::client::{Client, ClientState, Disconnected, Sink, SubmittedPipeline};
use crate::data::client_slot::ClientSlot;
use crate::data::dispatch::DispatchContext;
use crate::data::thread::Thread;
use crate::data::worker::{CallReply, Worker};
use crate::peers::Parcel;
use crate::user_clients::UserPermit;

/// Maximum number of reads before the task yields.
const MAX_ROUNDS: usize = 8;
/// How long a client stays after it could not move.
const MOVE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why [`poll`] has returned.
#[derive(PartialEq, Eq)]
enum Stop {
    Finished,
    /// The client appears idle during shutdown, which another poll must confirm.
    SeemsIdle,
    /// The client is quiet, and belongs on another worker.
    MayMove,
}

/// The content of a [`Parcel`].
struct Arrival(MovingClient, Arc<ClientSlot>);

/// Serves a registered RESP connection until it closes or moves. `input` has already been read from
/// it, and `reserve` is its place in the admins' reserve.
pub(crate) async fn serve(
    stream: Stream,
    input: BytesMut,
    reserve: Option<UserPermit>,
    worker: &Rc<Worker>,
) {
    let slot = ClientSlot::new(&stream, reserve, &worker.thread);
    let name = stream.peer_name();
    let address = name.as_ref().and_then(|_| stream.peer_addr().ok()).map(canonical);
    let caller = || Caller::new("RESP", address.map(|it| it.to_string()).unwrap_or_default(), b"");
    // Boxed, so that its state is freed when it ends.
    let user = Box::pin(worker.thread.router.implicit_user(name.as_deref(), caller)).await;
    let client = Client::new(Sink::Stream(stream), &worker.thread);
    client.state.borrow_mut().connection.start_with(input);
    client.state.borrow_mut().activity.slot = Arc::downgrade(&slot);
    if let Some(user) = user {
        let state = &mut *client.state.borrow_mut();
        if let Err(error) = state.log_in_implicitly(user) {
            state.push_reply(|out| encode::error(out, &error));
        }
    }
    let id = register(&client, worker);
    serve_connection(id, client, slot, Rc::clone(worker)).await;
}

/// Takes over a client from another worker. The next request in the inbox already finds it.
pub(crate) fn adopt(parcel: Parcel, worker: &Rc<Worker>) {
    let Ok(arrival) = parcel.downcast::<Arrival>() else { return };
    let Arrival(moving, slot) = *arrival;
    let client = moving.unpack(&worker.thread);
    let id = register(&client, worker);
    worker.thread.counters.clients_moved.add(1);
    spawn_local(serve_connection(id, client, slot, Rc::clone(worker)));
}

async fn serve_connection(id: u64, client: Rc<Client>, slot: Arc<ClientSlot>, worker: Rc<Worker>) {
    // A separate task waits for the mode to change, so that commands pay nothing for it.
    let ending = slot.is_plaintext.then(|| spawn_local(end_plaintext(Rc::clone(&client))));
    let _ending = ending.map(AbortOnDropHandle::new);
    while drive(&client, &worker).await == Stop::MayMove {
        if try_move(id, &client, &slot, &worker) {
            return worker.unregister_client(id);
        }
        client.state.borrow_mut().postpone_move(MOVE_RETRY_DELAY);
    }
    if client.state.borrow().departure == Departure::Moved {
        // It was handed over while this task could not run, and may have come back since.
        return;
    }
    worker.thread.router.peers.forget_client(id);
    finish(id, &client, &worker).await;
}

/// Sends a quiet client to the worker on which it belongs. Returns false if it has to stay.
fn try_move(id: u64, client: &Client, slot: &Arc<ClientSlot>, worker: &Worker) -> bool {
    let thread = &worker.thread;
    let peers = &thread.router.peers;
    let Some(to) = thread.destination(id) else { return false };
    // A monitor may see the commands around a move out of order, which only overload justifies.
    let is_deferred = worker.monitors.is_active() && to != peers.home_of(id);
    let pack =
        || -> Parcel { Box::new(Arrival(client.state.borrow_mut().pack(), Arc::clone(slot))) };
    !is_deferred
        && !thread.router.active_workers.is_stalled(to)
        && peers.move_client(id, thread.number, to, pack)
}

/// Sends a client to the worker `to` without its task, which cannot run now. A client that is not
/// quiet stays.
pub(super) fn hand_over(client: &Client, to: usize, worker: &Worker) {
    let state = &mut *client.state.borrow_mut();
    let Some(slot) = state.activity.slot.upgrade().filter(|_| state.may_be_moved()) else { return };
    let id = state.session.id();
    let pack = || -> Parcel { Box::new(Arrival(state.pack(), slot)) };
    if worker.thread.router.peers.move_client(id, worker.thread.number, to, pack) {
        worker.unregister_client(id);
        client.wake();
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
    mut pipeline: Box<SubmittedPipeline>,
    deadline: Instant,
    worker: &Rc<Worker>,
) {
    // The worker may have applied a change of the users while the pipeline was queued.
    if (pipeline.is_revoked)() {
        return;
    }
    let caller = pipeline.caller.take();
    let client = Client::new(Sink::Pipeline(pipeline), &worker.thread);
    caller.into_iter().for_each(|it| client.state.borrow_mut().audit.attribute_to(it));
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
pub(crate) fn call_marker(command: Command, worker: &Rc<Worker>) -> CallReply<'_> {
    call_in(MARKER_DATABASE, command, worker)
}

/// Like [`call_marker`], in any database.
pub(crate) fn call_in(database: u8, command: Command, worker: &Rc<Worker>) -> CallReply<'_> {
    Box::pin(async move {
        let reply = submit(database, command, worker).await;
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

/// Serves a client without a socket, which never moves.
async fn run(client: &Rc<Client>, worker: &Rc<Worker>) {
    let id = register(client, worker);
    drive(client, worker).await;
    finish(id, client, worker).await;
}

/// Returns the client's ID.
fn register(client: &Rc<Client>, worker: &Worker) -> u64 {
    let id = client.state.borrow().session.id();
    worker.register_client(id, client);
    id
}

/// Serves a client until it is finished or may move.
async fn drive(client: &Rc<Client>, worker: &Rc<Worker>) -> Stop {
    let (mut timer, mut has_yielded) = (None, false);
    loop {
        let stop = poll_fn(|cx| poll(client, worker, &mut timer, &mut has_yielded, cx)).await;
        if stop != Stop::SeemsIdle {
            return stop;
        }
        // Let the runtime poll the socket again, in case more input has arrived.
        tokio::task::yield_now().await;
        has_yielded = true;
    }
}

async fn finish(id: u64, client: &Rc<Client>, worker: &Rc<Worker>) {
    let stream = client.state.borrow_mut().connection.take_stream();
    client.state.borrow_mut().close();
    worker.transactions.cancel(id);
    client.state.borrow_mut().unregister(client, worker);
    if let Some((stream, final_bytes)) = stream {
        close(stream, final_bytes).await;
    }
    worker.unregister_client(id);
}

fn poll(
    client: &Rc<Client>,
    worker: &Rc<Worker>,
    timer: &mut Option<Pin<Box<Sleep>>>,
    has_yielded: &mut bool,
    cx: &mut Context<'_>,
) -> Poll<Stop> {
    client.waker.borrow_mut().clone_from(cx.waker());
    let mut has_read = false;
    for _ in 0..MAX_ROUNDS {
        let now = worker.start_serving();
        let state = &mut *client.state.borrow_mut();
        state.pump(&DispatchContext { client, worker, now });
        if std::mem::take(&mut has_read) {
            state.record_input(now);
            worker.thread.busy_poll.on_input(state.session.id(), state.in_flight.count(), now);
        }
        let is_halt_ending = state.is_halt_ending();
        let has_made_room = !state.connection.awaits_exec && !is_halt_ending && flush(state, cx);
        if state.connection.is_closed() {
            return Poll::Ready(Stop::Finished);
        } else if has_made_room {
            // Buffered commands may have been waiting for this room.
            continue;
        }
        if state.thread.is_draining.get() && is_idle_after_exec(state) {
            // Another read could find the client's next WATCH, and so on until the deadline.
            state.connection.stop_reading();
        }
        if state.is_finished() {
            return Poll::Ready(Stop::Finished);
        }
        let is_paused = state.is_paused();
        let pause_end = state.pause_for_move(now);
        let may_read = pause_end.is_none() && state.may_read();
        if may_read && (!is_paused || state.accounting().admit_read_ahead()) {
            let Thread { allowance, counters, .. } = &*state.thread;
            let allowance = allowance.get();
            if state.connection.poll_read(is_paused, allowance, counters, now, cx).is_ready() {
                (has_read, *has_yielded) = (true, false);
                continue;
            }
            if is_halt_ending {
                state.end_halt();
                continue;
            }
            if state.thread.is_draining.get() && state.is_idle() {
                if *has_yielded {
                    state.connection.stop_reading();
                }
                return Poll::Ready(if *has_yielded { Stop::Finished } else { Stop::SeemsIdle });
            }
        } else {
            state.connection.patience.stop_listening();
        }
        match state.accounting().check_memory(now, cx) {
            Err(Disconnected) => return Poll::Ready(Stop::Finished),
            Ok(_) if state.departure.is_planned() && state.is_quiet() => {
                return Poll::Ready(Stop::MayMove);
            }
            Ok(until) if !poll_timer(state, [until, pause_end], timer, cx) => return Poll::Pending,
            Ok(_) => {}
        }
    }
    if client.state.borrow_mut().accounting().check_memory(worker.thread.now(), cx).is_err() {
        return Poll::Ready(Stop::Finished);
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

/// Writes the replies that are ready. Returns whether that has made room for more commands.
#[inline]
fn flush(state: &mut ClientState, cx: &mut Context<'_>) -> bool {
    let was_full = state.is_full();
    let was_at_limit = was_full && state.buffers().is_at_limit();
    state.flush(cx);
    (was_full && !state.is_full()) || (was_at_limit && !state.buffers().is_at_limit())
}

fn is_idle_after_exec(state: &ClientState) -> bool {
    state.activity.has_just_run(Id::Exec) && state.is_idle()
}

/// Returns true if a stalled client should retry now, or one of the `deadlines` has passed.
fn poll_timer(
    state: &ClientState,
    deadlines: [Option<Instant>; 2],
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
    let Some(at) = retry_at.into_iter().chain(deadlines.into_iter().flatten()).min() else {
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
