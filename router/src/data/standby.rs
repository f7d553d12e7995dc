//! Shell. Lets clients stop a long command although its shard runs on their worker's thread.
//!
//! The command lends that thread to the worker now and then, although none of the worker's tasks
//! can run. The worker answers the other workers, and moves its idle clients to the standby worker.

use std::mem::take;
use std::rc::Rc;

use router_protocol::workload::Cancellation;
use tokio::task::spawn_local;
use tokio::time::Instant;

use super::cancellation::cancel_on_shards;
use super::client_task::hand_over;
use super::inbox::InboxServer;
use super::stall_clock::TICK_INTERVAL;
use super::worker::Worker;

/// Starts a worker's part, given the number of the standby worker, which may be its own.
pub(super) fn start(worker: &Rc<Worker>, inbox: &Rc<InboxServer>, standby: usize) {
    if worker.thread.number == standby {
        spawn_local(cancel_for_others(Rc::clone(worker)));
        return;
    }
    let (worker, inbox) = (Rc::downgrade(worker), Rc::downgrade(inbox));
    let mut next_turn = Instant::now();
    shell::busy::during_long_commands(move || {
        let Some((worker, inbox)) = worker.upgrade().zip(inbox.upgrade()) else { return false };
        let thread = &worker.thread;
        if next_turn <= Instant::now() && thread.router.active_workers.is_stalled(thread.number) {
            // No client can move while a request waits for its worker.
            inbox.serve_waiting();
            worker.connections().iter().for_each(|client| hand_over(client, standby, &worker));
            next_turn = Instant::now() + TICK_INTERVAL;
        }
        true
    });
}

/// Tells the shards about the clients that stalled workers have killed, until the router stops.
async fn cancel_for_others(worker: Rc<Worker>) {
    let thread = &worker.thread;
    let cancelled = &thread.router.cancelled_while_stalled;
    while !worker.is_stopped() {
        tokio::select! {
            () = cancelled.has_clients.notified() => {
                let work = Cancellation::Clients(take(&mut *cancelled.clients.lock()));
                spawn_local(cancel_on_shards(work, &worker.table(), &thread.config));
            }
            () = tokio::time::sleep(TICK_INTERVAL) => {}
        }
    }
}
