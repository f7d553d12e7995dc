//! Shell. The task of one client: reads, has commands sent, writes answers.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use renaming::Request;
use resp::Command;
use shell::net::{TcpStream, close};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::client::{Client, Core, Disconnected, Sink};
use crate::worker::Worker;

/// Reads before other tasks get their turn.
const MAX_ROUNDS: usize = 8;

/// Serves a RESP connection until its end.
pub(crate) async fn serve(stream: TcpStream, worker: Rc<Worker>) {
    let client = Client::new(Sink::Stream(stream), &worker.thread);
    run(&client, &worker).await;
    worker.thread.client_ended();
}

/// Has one command executed for a client without a connection.
pub(crate) async fn submit(command: Command, reply: oneshot::Sender<Bytes>, worker: Rc<Worker>) {
    if let Some(answer) = submit_to(0, command, &worker).await {
        // Whoever asked may be gone; nobody else wants the answer.
        let _ = reply.send(answer);
    }
}

/// Has one command of the router's own executed, in any database; `None` where it is not answered.
pub(crate) async fn submit_to(
    database: u8,
    command: Command,
    worker: &Rc<Worker>,
) -> Option<Bytes> {
    run_once(database, worker, |client| Client::put(client, command, worker)).await
}

/// The same for a step of a rename.
pub(crate) async fn submit_step(request: &Request, worker: &Rc<Worker>) -> Option<Bytes> {
    let put = |client: &Rc<Client>| Client::put_step(client, request, worker);
    run_once(request.rename.database, worker, put).await
}

async fn run_once(
    database: u8,
    worker: &Rc<Worker>,
    put: impl FnOnce(&Rc<Client>),
) -> Option<Bytes> {
    let (sender, reply) = oneshot::channel();
    let client = Client::new(Sink::Once(Some(sender)), &worker.thread);
    {
        let mut core = client.core.borrow_mut();
        core.connection.stop_reading();
        core.session.enter(database);
    }
    put(&client);
    run(&client, worker).await;
    reply.await.ok()
}

async fn run(client: &Rc<Client>, worker: &Rc<Worker>) {
    let id = client.core.borrow().session.id();
    worker.client_began(id, client);
    let mut timer: Option<Pin<Box<Sleep>>> = None;
    let mut has_looked = false;
    while !poll_fn(|cx| poll(client, worker, &mut timer, has_looked, cx)).await {
        // More may have arrived than the runtime has looked for.
        tokio::task::yield_now().await;
        has_looked = true;
    }
    let stream = client.core.borrow_mut().connection.take_stream();
    client.core.borrow_mut().close();
    if let Some(stream) = stream {
        close(stream, b"").await;
    }
    worker.client_ended(id);
}

/// Ready when the client has ended: true; or when it seems that nothing of it is unanswered and it
/// is to end at such a moment: false.
fn poll(
    client: &Rc<Client>,
    worker: &Rc<Worker>,
    timer: &mut Option<Pin<Box<Sleep>>>,
    has_looked: bool,
    cx: &mut Context<'_>,
) -> Poll<bool> {
    if !client.waker.borrow().will_wake(cx.waker()) {
        *client.waker.borrow_mut() = cx.waker().clone();
    }
    let mut has_read = false;
    for _ in 0..MAX_ROUNDS {
        let now = worker.thread.now();
        Client::pump(client, worker, now);
        let core = &mut *client.core.borrow_mut();
        if std::mem::take(&mut has_read) {
            worker.thread.awake.heard(core.session.id(), core.in_flight.count(), now);
        }
        let was_full = core.is_full();
        if !core.connection.awaits_exec {
            core.flush(cx);
        }
        if core.connection.is_closed() {
            return Poll::Ready(true);
        }
        if was_full && !core.is_full() {
            // Commands that have arrived may have waited for that.
            continue;
        }
        if core.is_over() {
            return Poll::Ready(true);
        }
        if core.may_read() {
            let is_held_up = core.is_held_up();
            if core.connection.poll_read(is_held_up, &core.thread.counters, cx).is_ready() {
                has_read = true;
                continue;
            }
            if core.thread.is_ending() && core.is_idle() {
                if has_looked {
                    core.connection.stop_reading();
                }
                return Poll::Ready(has_looked);
            }
        }
        match core.check_memory(now, cx) {
            Err(Disconnected) => return Poll::Ready(true),
            Ok(until) if !poll_timer(core, until, timer, cx) => return Poll::Pending,
            Ok(_) => {}
        }
    }
    if client.core.borrow_mut().check_memory(worker.thread.now(), cx).is_err() {
        return Poll::Ready(true);
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

/// True when a stalled client is to try again now, or `until` has come.
fn poll_timer(
    core: &Core,
    until: Option<Instant>,
    timer: &mut Option<Pin<Box<Sleep>>>,
    cx: &mut Context<'_>,
) -> bool {
    let tries_again = core.may_retry();
    if tries_again && (core.generation != core.thread.generation() || core.retry.due().is_none()) {
        return true;
    }
    let retry_at = core.retry.due().filter(|_| tries_again);
    let Some(at) = retry_at.into_iter().chain(until).min() else {
        *timer = None;
        return false;
    };
    let at = core.thread.wake_time(at);
    let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(at)));
    if timer.deadline() != at {
        timer.as_mut().reset(at);
    }
    timer.as_mut().poll(cx).is_ready()
}
