//! Shell. The audit log (ADR 86). Callers only queue entries, and another thread writes them, so a
//! slow log costs entries, which are counted, and never delays a client.

mod actions;
mod queue;
mod recent;
mod refusals;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use resp::commands::printable;
use resp::redis::{DEFAULT_USER, Session};
pub(crate) use router_protocol::script_report::Reason;
use router_protocol::script_report::{RefusedCalls, ScriptReport};
use shard_api::Users;
use shell::clock::{Clock as _, SystemClock};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

pub(crate) use self::actions::{Action, KeyFilter};
pub(crate) use self::queue::Class;
use self::queue::Queue;
use self::recent::Recent;
pub(crate) use self::recent::RecentEntry;
pub(crate) use self::refusals::{Refusal, Refusals};

/// How often the sums of repeated entries are checked for being due.
const SUM_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An entry has at most this many bytes of a client's name.
const MAX_CLIENT_NAME_BYTES: usize = 128;
/// Stands for a name that is no user's, and may be a password in the wrong place.
pub(crate) const UNKNOWN_USER: &str = "(unknown)";
/// The outcome of an action that has succeeded.
pub(crate) const SUCCEEDED: &str = "ok";
/// The outcome of a command whose transaction has not run, without an error to say so.
pub(crate) const ABORTED: &str = "aborted";
/// The outcome of an action that may or may not have taken effect.
pub(crate) const UNKNOWN: &str = "unknown";

/// Who has done something, and from where.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) user: String,
    pub(crate) address: String,
    /// The name that the client has given itself, or its `User-Agent`.
    pub(crate) name: String,
    pub(crate) protocol: &'static str,
    /// If a script has acted for the client, its digest or the name of its function.
    pub(crate) script: String,
}

/// One line of the log. It never holds a value or a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) caller: Caller,
    pub(crate) action: Action,
    /// [`SUCCEEDED`], [`ABORTED`], [`UNKNOWN`], the code of an error reply, or an HTTP status.
    pub(crate) outcome: String,
    /// How many occurrences the line stands for.
    pub(crate) count: u64,
}

/// A router's audit log, and its refusals.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    queue: Mutex<Queue>,
    has_entries: Notify,
    recent: Mutex<Recent>,
    pub(crate) refusals: Mutex<Refusals>,
    /// The entries for which the queue had no room.
    pub(crate) dropped: Counter,
}

/// An action that has started. It is logged when this is dropped, so that a client cannot hide it
/// by disconnecting.
pub(crate) struct Pending {
    audit: Arc<Audit>,
    entry: Option<Entry>,
    class: Class,
}

impl Caller {
    /// A client whose user is not known yet.
    pub(crate) fn new(protocol: &'static str, address: String, name: &[u8]) -> Self {
        Self { address, name: printable(name, MAX_CLIENT_NAME_BYTES), protocol, ..Self::default() }
    }

    pub(crate) fn of(session: &Session) -> Self {
        let client = Self::new("RESP", session.client_address().to_owned(), session.name());
        Self { user: session.user_name().to_owned(), ..client }
    }

    /// The address without its port.
    pub(crate) fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _port)| host)
    }
}

impl Pending {
    /// Drops the entry of an action that has not started after all.
    pub(crate) fn cancel(mut self) {
        self.entry = None;
    }

    pub(crate) fn finish(mut self, outcome: &str) {
        self.assume(outcome);
    }

    /// Sets the outcome that is logged if the action is never finished.
    pub(crate) fn assume(&mut self, outcome: &str) {
        if let Some(entry) = &mut self.entry {
            outcome.clone_into(&mut entry.outcome);
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let Some(entry) = self.entry.take() else { return };
        if !self.audit.queue.lock().push(entry, self.class, Instant::now()) {
            self.audit.dropped.inc();
        }
        self.audit.has_entries.notify_one();
    }
}

impl Audit {
    pub(crate) fn start(self: &Arc<Self>, caller: Caller, action: Action, class: Class) -> Pending {
        let entry = Entry { caller, action, outcome: UNKNOWN.to_owned(), count: 1 };
        Pending { audit: Arc::clone(self), entry: Some(entry), class }
    }

    /// Records a refused login or request, also for ACL LOG.
    pub(crate) fn refuse(self: &Arc<Self>, caller: Caller, action: Action, refusal: Refusal) {
        self.record_refusals(caller, action, refusal, 1);
    }

    fn record_refusals(
        self: &Arc<Self>,
        caller: Caller,
        action: Action,
        refusal: Refusal,
        count: u64,
    ) {
        let outcome = if refusal.reason == Reason::Auth { "WRONGPASS" } else { "NOPERM" };
        self.refusals.lock().record(&caller.user, refusal, count);
        let entry = Entry { caller, action, outcome: outcome.to_owned(), count };
        drop(Pending { audit: Arc::clone(self), entry: Some(entry), class: Class::Repeated });
    }

    /// Records the refusals and the writes of a request's scripts. `outcome` is that of the writes,
    /// and `client_info` the client's line in CLIENT LIST.
    pub(crate) fn record_scripts(
        self: &Arc<Self>,
        caller: &Caller,
        client_info: &str,
        report: ScriptReport,
        outcome: &str,
    ) {
        let now_ms = SystemClock::new().unix_ms();
        for RefusedCalls { call, reason, object, count } in report.refusals {
            let shown = if reason == Reason::Command { String::new() } else { object.clone() };
            let database = (!call.command.is_empty()).then_some(call.database);
            let name = if database.is_some() { call.command } else { "(other calls)".to_owned() };
            let client_info = client_info.to_owned();
            self.record_refusals(
                Caller { script: call.script, ..caller.clone() },
                Action { name, object: shown, database },
                Refusal { reason, context: "lua", object, client_info, now_ms },
                count,
            );
        }
        for written in &report.writes {
            let caller = Caller { script: written.call.script.clone(), ..caller.clone() };
            self.start(caller, Action::of_script(written), Class::Ordinary).finish(outcome);
        }
        self.dropped.inc_by(report.n_omitted_writes);
    }

    /// Records a failed login with a password. `user` is `None` if the name is nobody's.
    pub(crate) fn refuse_login(self: &Arc<Self>, caller: Caller, user: Option<&str>, now_ms: u64) {
        let caller = Caller { user: user.unwrap_or(UNKNOWN_USER).to_owned(), ..caller };
        let refusal = login_refusal(&caller, "AUTH", now_ms);
        self.refuse(caller, Action::named(Action::LOGIN), refusal);
    }

    /// Records a certificate that has not logged in the user whom it names. A CA has signed that
    /// name, so it is no misplaced password.
    pub(crate) fn refuse_certificate(self: &Arc<Self>, caller: Caller, name: &str, reason: &str) {
        let caller = Caller { user: printable(name.as_bytes(), MAX_CLIENT_NAME_BYTES), ..caller };
        let refusal = login_refusal(&caller, "certificate", SystemClock::new().unix_ms());
        let action = Action { object: reason.to_owned(), ..Action::named(Action::LOGIN) };
        self.refuse(caller, action, refusal);
    }

    /// Records each user whom a reload of the users file has added, changed or removed.
    pub(crate) fn record_reload(self: &Arc<Self>, old: &Users, new: &Users) {
        for name in BTreeSet::from_iter(old.iter().chain(new.iter()).map(|(name, _)| name)) {
            let change = match (old.get(name), new.get(name)) {
                (old, new) if old == new => continue,
                (None, _) => "user added",
                (_, None) => "user removed",
                _ => "user changed",
            };
            let caller = Caller { protocol: "users file", ..Caller::default() };
            let action = Action { object: name.to_owned(), ..Action::named(change) };
            self.start(caller, action, Class::Important).finish(SUCCEEDED);
        }
    }

    /// Writes the entries as they arrive, and never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let has_sums = self.queue.lock().has_sums();
            tokio::select! {
                biased;
                () = self.has_entries.notified() => {}
                () = sleep(SUM_CHECK_INTERVAL), if has_sums => {}
            }
            let entries = self.queue.lock().take(Some(Instant::now()));
            if !entries.is_empty() {
                self.recent.lock().add(&entries, SystemClock::new().unix_ms());
                // It fails only if the process is ending.
                drop(shell::blocking::run(move || entries.iter().for_each(write)).await);
            }
        }
    }

    /// The latest entries, newest first.
    pub(crate) fn recent(&self) -> Vec<RecentEntry> {
        self.recent.lock().newest_first()
    }

    /// Writes what is left when the router stops.
    pub(crate) fn flush(&self) {
        let entries = self.queue.lock().take(None);
        entries.iter().for_each(write);
    }
}

/// The entry of ACL LOG for a failed login by this means.
fn login_refusal(caller: &Caller, means: &str, now_ms: u64) -> Refusal {
    let client_info = format!("addr={} name={} user={DEFAULT_USER}", caller.address, caller.name);
    let object = means.to_owned();
    Refusal { reason: Reason::Auth, context: "toplevel", object, client_info, now_ms }
}

/// The logger quotes and escapes each text, so that none can forge a field or a line.
fn write(Entry { caller, action, outcome, count }: &Entry) {
    fn given(text: &str) -> Option<&str> {
        Some(text).filter(|text| !text.is_empty())
    }
    let (client, user, protocol) = (given(&caller.address), given(&caller.user), caller.protocol);
    let (client_name, count) = (given(&caller.name), Some(*count).filter(|count| *count > 1));
    let (database, object, outcome) = (action.database, given(&action.object), outcome.as_str());
    let (action, script) = (action.name.as_str(), given(&caller.script));
    if action == Action::LOGIN && outcome != SUCCEEDED {
        tracing::warn!(
            target: "audit",
            client, user, protocol, client_name, reason = object, count,
            "login failed"
        );
    } else {
        tracing::info!(
            target: "audit",
            client, user, protocol, client_name, database, action, object, outcome, script, count,
            "audit"
        );
    }
}
