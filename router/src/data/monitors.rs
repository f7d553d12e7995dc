//! Shell. Sends the commands of a worker's clients to the monitors of the whole cluster.
//!
//! A monitor holds a lease on every worker, and renews it regularly. That also reaches routers that
//! have started since, and lets a worker report that it has lost lines.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use resp::Command;
use resp::redis::{DATABASES, Session};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::data::thread::Thread;
use crate::peers::message::{ClientMessage, Receipt};

/// Maximum number of monitors in a cluster.
pub(crate) const MAX_MONITORS: usize = 8;
/// The pause between renewals of a monitor's leases.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a lease outlasts the renewal that is due.
const LEASE_MARGIN: Duration = Duration::from_secs(5);
/// Maximum size of the lines that wait on one worker for one monitor, in bytes.
const MAX_BUFFERED_BYTES: usize = 4 << 20;
/// The lines for one monitor on all workers also take at most the memory budget divided by this.
const BUDGET_DIVISOR: usize = 64;

/// What a worker keeps for one monitor.
struct Lease {
    expires_at: Cell<Instant>,
    /// The lines that have not been sent.
    lines: RefCell<String>,
    has_lines: Notify,
    has_lost_lines: Cell<bool>,
}

/// The monitors that watch one worker.
pub(crate) struct Monitors {
    thread: Rc<Thread>,
    /// Whether there is a lease. This is all that a command reads while nobody monitors.
    is_active: Cell<bool>,
    /// By the ID of the monitor.
    leases: RefCell<BTreeMap<u64, Rc<Lease>>>,
}

impl Monitors {
    pub(crate) fn new(thread: Rc<Thread>) -> Rc<Self> {
        Rc::new(Self { thread, is_active: Cell::new(false), leases: RefCell::default() })
    }

    /// Whether any monitor watches this worker.
    pub(crate) const fn is_active(&self) -> bool {
        self.is_active.get()
    }

    /// Shows a command that the client has just sent to the monitors, if there are any.
    #[inline]
    pub(crate) fn observe(&self, session: &Session, command: &Command) {
        if self.is_active.get() {
            self.record(session, command);
        }
    }

    #[cold]
    fn record(&self, session: &Session, command: &Command) {
        // Commands in the reserved databases are the cluster's own, not its clients'.
        if session.database() >= DATABASES {
            return;
        }
        let config = &self.thread.config;
        let max_bytes =
            MAX_BUFFERED_BYTES.min(config.clients_bytes_max / BUDGET_DIVISOR / config.threads);
        let now_ms = self.thread.clock.unix_ms();
        for line in session.monitor_lines(command, now_ms) {
            for lease in self.leases.borrow().values() {
                let mut lines = lease.lines.borrow_mut();
                if lines.len() > max_bytes {
                    lease.has_lost_lines.set(true);
                } else {
                    lines.push_str(&line);
                    lease.has_lines.notify_one();
                }
            }
        }
    }

    /// Grants or extends a monitor's lease. Returns false if there are too many monitors, or if
    /// this one has missed lines.
    pub(crate) fn renew(self: &Rc<Self>, client: u64) -> bool {
        let duration = RENEWAL_INTERVAL + self.thread.config.peer_timeout() + LEASE_MARGIN;
        let expires_at = Instant::now() + duration;
        let mut leases = self.leases.borrow_mut();
        if let Some(lease) = leases.get(&client) {
            lease.expires_at.set(expires_at);
            return !lease.has_lost_lines.get();
        }
        if leases.len() >= MAX_MONITORS {
            return false;
        }
        let lease = Rc::new(Lease {
            expires_at: Cell::new(expires_at),
            lines: RefCell::default(),
            has_lines: Notify::new(),
            has_lost_lines: Cell::new(false),
        });
        leases.insert(client, Rc::clone(&lease));
        self.is_active.set(true);
        tokio::task::spawn_local(Rc::clone(self).send_lines(client, lease));
        true
    }

    /// Sends one batch of lines at a time, until the monitor has left or its lease has expired.
    async fn send_lines(self: Rc<Self>, client: u64, lease: Rc<Lease>) {
        while Instant::now() < lease.expires_at.get() {
            let _ = timeout_at(lease.expires_at.get(), lease.has_lines.notified()).await;
            let lines = lease.lines.take();
            if lines.is_empty() {
                continue;
            }
            match self.thread.deliver(client, ClientMessage::MonitorLines(lines)).await {
                Receipt::Delivered => {}
                Receipt::NoSuchClient => break,
                Receipt::Unknown => lease.has_lost_lines.set(true),
            }
        }
        let mut leases = self.leases.borrow_mut();
        leases.remove(&client);
        self.is_active.set(!leases.is_empty());
    }
}
