//! A proxy between the router and a real shard. It forwards one command at a time, and records it.
//! A test can script what a shard cannot be made to do at an exact moment: cut a connection, hold
//! commands, or stay frozen.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use resp::commands::CommandSpec;
use ring::{RangeSet, RingRange};
use shard_api::ShardView;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::storage::Shard;

mod connection;

type Hook = Box<dyn FnOnce() + Send>;

/// A handle for scripting and inspecting the proxy of one shard.
#[derive(Clone)]
pub(crate) struct Proxy {
    pub(crate) shard: Shard,
    /// Where the router finds the shard.
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<State>>,
    /// The number of changes to the script.
    changes: watch::Sender<u64>,
}

/// How the connection is cut when a given command arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The command is executed but gets no reply.
    Executed,
    /// The command is not executed.
    Unexecuted,
    /// The command is not executed, and the router receives `BYE`.
    Bye,
}

#[derive(Default)]
pub(crate) struct State {
    /// While set, every command is refused as if the shard were loading.
    pub(crate) is_loading: bool,
    /// While set, the proxy sends `LEAVING` and accepts no connections.
    pub(crate) leaves: bool,
    /// Reports that the shard has dropped all receipts.
    pub(crate) loses_receipts: bool,
    /// The Raft term that the shard appears to lead, or 0.
    pub(crate) term: u64,
    /// The term in each handshake that has arrived.
    pub(crate) offered_terms: Vec<u64>,
    /// The commands that the shard has executed, excluding the router's own.
    pub(crate) executed: Vec<String>,
    /// Counts of completed handshakes and open connections. A router opens one connection for its
    /// watch and one per data thread.
    pub(crate) handshakes: usize,
    pub(crate) connections: usize,
    /// Counts of held commands, refused commands and resumed ranges.
    pub(crate) held: usize,
    pub(crate) refusals: usize,
    pub(crate) resumes: usize,
    /// How often the router has opened a session, and fetched receipts.
    pub(crate) sessions: usize,
    pub(crate) settlements: usize,
    /// Selects the commands that wait in the proxy.
    holds: Option<fn(&CommandSpec) -> bool>,
    /// Whether watches wait in the proxy.
    pub(crate) holds_watches: bool,
    frozen: RangeSet,
    edit_view: Option<fn(&mut ShardView)>,
    /// Whether another proxy has taken over. This one then forwards no more commands.
    is_replaced: bool,
    /// Queues of cuts and hooks. The first entry fires on the next command that has its prefix.
    cuts: VecDeque<(String, Cut)>,
    hooks: VecDeque<(String, Hook)>,
}

impl Proxy {
    /// Listens at `address` until the shard stops.
    pub(crate) fn start(shard: &Shard, address: SocketAddr) -> Self {
        let listener = shard.background.block_on(TcpListener::bind(address)).expect("the port");
        let proxy = Self {
            shard: shard.clone(),
            address: listener.local_addr().expect("an address"),
            state: Arc::default(),
            changes: watch::Sender::new(0),
        };
        let accepting = proxy.clone();
        proxy.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                accepting.spawn(connection::serve(accepting.clone(), stream));
            }
        });
        proxy
    }

    fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        self.shard.background.spawn(self.shard.stop.clone().run_until_cancelled_owned(task));
    }

    /// Makes the shard appear at another address. This one answers further commands with `BYE`.
    pub(crate) fn restart_at(&self, address: SocketAddr) -> Self {
        self.state().is_replaced = true;
        Self::start(&self.shard, address)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Modifies the state and wakes the connections that are waiting for a change.
    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changes.send_modify(|count| *count += 1);
    }

    /// Changes every view that the shard reports from now on.
    pub(crate) fn edit_view(&self, edit: fn(&mut ShardView)) {
        self.change(|state| state.edit_view = Some(edit));
    }

    /// Starts or stops refusing the keys in `range`, as a shard does until a handoff is decided.
    pub(crate) fn freeze(&self, range: RingRange, frozen: bool) {
        let apply = if frozen { RangeSet::union } else { RangeSet::subtract };
        self.change(|state| state.frozen = apply(&state.frozen, &range.into()));
    }

    /// Runs a real handoff, which also ends a [`Self::freeze`] of the range.
    pub(crate) fn hand_off(&self, target: &Self, range: RingRange, epoch: u64) {
        self.shard.hand_off(&target.shard, range, epoch);
        self.freeze(range, false);
    }

    /// Cuts the connection at the next command that starts with this prefix.
    pub(crate) fn cut_at(&self, prefix: &str, cut: Cut) {
        self.state().cuts.push_back((prefix.to_owned(), cut));
    }

    /// Runs `hook` before the next command that starts with this prefix.
    pub(crate) fn hook(&self, prefix: &str, hook: impl FnOnce() + Send + 'static) {
        self.state().hooks.push_back((prefix.to_owned(), Box::new(hook)));
    }

    /// Starts or stops holding all commands, including handshakes.
    pub(crate) fn hold(&self, holds: bool) {
        self.change(|state| state.holds = if holds { Some(|_| true) } else { None });
    }

    /// Starts holding the selected commands.
    pub(crate) fn hold_only(&self, selects: fn(&CommandSpec) -> bool) {
        self.change(|state| state.holds = Some(selects));
    }

    pub(crate) fn executed(&self) -> Vec<String> {
        self.state().executed.clone()
    }
}
