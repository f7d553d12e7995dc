//! Shell. The task of one client: reads, has commands sent, writes answers.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use renaming::Request;
use resp::Command;
use shell::net::{TcpStream, close};
use tokio::io::AsyncReadExt;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::client::{Client, Core, Disconnected, Sink};
use crate::worker::Worker;

/// Room for a read at first, and at most unless one argument is longer.
const READ_BYTES: (usize, usize) = (4 * 1024, 64 * 1024);
/// The most room that is made at a time for a long argument.
const LONG_READ_BYTES: usize = 1024 * 1024;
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
        core.ending = true;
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
    let mut room = READ_BYTES.0;
    let mut has_looked = false;
    while !poll_fn(|cx| poll(client, worker, &mut timer, &mut room, has_looked, cx)).await {
        // More may have arrived than the runtime has looked for.
        tokio::task::yield_now().await;
        has_looked = true;
    }
    let stream = client.core.borrow_mut().end();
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
    room: &mut usize,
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
            worker.thread.awake.heard(core.session.id(), core.in_flight, now);
        }
        let was_full = core.is_full();
        if !core.awaits_exec {
            core.flush(cx);
        }
        if core.dead {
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
            match core.poll_read(room, cx) {
                Poll::Ready(read) => {
                    // A reset ends the input like a close: what has arrived is still executed.
                    core.ending |= read.is_err();
                    has_read = true;
                    continue;
                }
                Poll::Pending if core.draining && core.is_idle() => {
                    core.ending = has_looked;
                    return Poll::Ready(has_looked);
                }
                Poll::Pending => {}
            }
        }
        match core.look_after_memory(now, cx) {
            Err(Disconnected) => return Poll::Ready(true),
            Ok(until) if !poll_timer(core, until, timer, cx) => return Poll::Pending,
            Ok(_) => {}
        }
    }
    if client.core.borrow_mut().look_after_memory(worker.thread.now(), cx).is_err() {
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
    let tries_again = core.stalled && core.in_flight == 0;
    if tries_again && (core.generation != core.thread.generation() || core.retry_at.is_none()) {
        return true;
    }
    let retry_at = core.retry_at.filter(|_| tries_again);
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

impl Core {
    /// Forgets everything; the connection, if it ends in order.
    fn end(&mut self) -> Option<TcpStream> {
        let in_order = self.ending && !self.dead && self.output.is_empty();
        self.die();
        match std::mem::replace(&mut self.sink, Sink::Once(None)) {
            Sink::Stream(stream) if in_order => Some(stream),
            Sink::Stream(_) | Sink::Once(_) => None,
        }
    }

    fn poll_read(&mut self, room: &mut usize, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let is_held_up = self.is_held_up();
        let Sink::Stream(stream) = &mut self.sink else { return Poll::Pending };
        if is_held_up {
            let read = std::pin::pin!(stream.read_buf(self.ahead.room()));
            return read.poll(cx).map_ok(|n| {
                self.thread.counters.input_bytes.add(n);
                self.ending |= n == 0;
            });
        }
        let missing = self.decoder.missing(&self.input).min(LONG_READ_BYTES);
        let wanted = missing.max(*room);
        if self.input.capacity() - self.input.len() < wanted {
            self.input.reserve(wanted);
        }
        let before = self.input.len();
        let read = std::pin::pin!(stream.read_buf(&mut self.input));
        match read.poll(cx) {
            Poll::Ready(Ok(0)) => {
                self.ending = true;
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Ok(n)) => {
                self.thread.counters.input_bytes.add(n);
                if self.input.len() == self.input.capacity() || before + n >= wanted {
                    *room = (*room * 2).min(READ_BYTES.1);
                }
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        }
    }
}
