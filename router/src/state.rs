//! Shell. The state that all threads of a router share.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use resp::redis::{PasswordCheck, User};
use runner::Supervisor;
use shell::clock::{Clock as _, SystemClock};
use shell::log_limiter::LogLimiter;
use shell::rng::{OsRng, Rng as _};
use tokio::sync::Notify;

use crate::Config;
use crate::accounts::{Accounts, Attempt};
use crate::active_workers::ActiveWorkers;
use crate::audit::Caller;
use crate::commands::blocked_clients::BlockedClients;
use crate::commands::write_history::WriteHistory;
use crate::memory::Budget;
use crate::metrics::{ClientGauges, Metrics};
use crate::peers::Peers;
use crate::peers::mail::Mail;
use crate::settings::Settings;
use crate::terms::Terms;
use crate::user_clients::UserClients;

/// The clients that stalled workers have killed, and about which the standby worker must still tell
/// the shards.
#[derive(Default)]
pub(crate) struct CancelledClients {
    pub(crate) clients: Mutex<Vec<u64>>,
    pub(crate) has_clients: Notify,
}

/// What exists once in a router, however many data threads it has.
pub(crate) struct RouterState {
    /// A random ID that changes with each restart.
    pub(crate) run_id: u128,
    pub(crate) accounts: Accounts,
    /// The memory for the requests and replies of all clients.
    pub(crate) budget: Arc<Budget>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) mail: Mail,
    pub(crate) terms: Arc<Terms>,
    pub(crate) active_workers: ActiveWorkers,
    pub(crate) write_history: WriteHistory,
    pub(crate) blocked_clients: BlockedClients,
    /// The connections that have logged in.
    pub(crate) user_clients: UserClients,
    /// The connections of admins beyond the client limit.
    pub(crate) reserved_clients: UserClients,
    /// Limits the log messages about refused clients.
    pub(crate) refusal_log: Mutex<LogLimiter>,
    pub(crate) settings: Settings,
    pub(crate) metrics: Arc<Metrics>,
    /// Watches the scripts of transactions across shards.
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) cancelled_while_stalled: CancelledClients,
    has_certificate_logins: bool,
}

impl RouterState {
    pub(crate) fn new(config: &Config) -> anyhow::Result<Self> {
        let run_id = OsRng.next_u128();
        Ok(Self {
            run_id,
            accounts: Accounts::new(config),
            budget: Budget::new(config.clients_bytes_max, config.slow_client_grace),
            peers: Arc::new(Peers::new(config.threads, run_id as u64, config.clients_bytes_max)),
            mail: Mail::new(config.threads, (run_id >> u64::BITS) as u64),
            terms: Arc::default(),
            active_workers: ActiveWorkers::new(config.options.thread_use, config.threads),
            write_history: WriteHistory::default(),
            blocked_clients: BlockedClients::default(),
            user_clients: UserClients::default(),
            reserved_clients: UserClients::default(),
            refusal_log: Mutex::default(),
            settings: Settings::new(config.options.slowlog_log_slower_than),
            metrics: Arc::new(Metrics::new(config.threads)?),
            supervisor: Arc::default(),
            cancelled_while_stalled: CancelledClients::default(),
            has_certificate_logins: config.options.certificate_logins,
        })
    }

    /// Checks a password, and records a failure. It may wait for up to two seconds.
    pub(crate) async fn authenticate(
        &self,
        attempt: Attempt<'_>,
        caller: &Caller,
    ) -> PasswordCheck {
        if let Some(user) = self.accounts.accept_at_once(attempt) {
            return PasswordCheck::Correct(user);
        }
        let outcome = self.accounts.check(attempt).await;
        if outcome == PasswordCheck::Incorrect {
            let (user, now_ms) =
                (self.accounts.existing(attempt.name), SystemClock::new().unix_ms());
            self.metrics.audit.refuse_login(caller.clone(), user, now_ms);
        }
        outcome
    }

    /// The user of a client that has sent no password. Records a failed login if its certificate,
    /// whose common name is given, should have logged it in.
    pub(crate) async fn implicit_user(
        &self,
        certificate_name: Option<&str>,
        caller: impl FnOnce() -> Caller,
    ) -> Option<User> {
        let user = self.accounts.implicit_user(certificate_name).await;
        if let Some(name) = certificate_name
            && self.has_certificate_logins
            && self.accounts.are_required()
            && user.as_ref().is_none_or(|user| user.name != name)
        {
            let reason = match self.accounts.directory().get(name) {
                _ if name.is_empty() => "the certificate has no common name, or several",
                None => "the certificate names no user",
                Some(account) if !account.is_on() => "the certificate's user is off",
                Some(_) => "the certificate's user cannot log in without a password",
            };
            self.metrics.audit.refuse_certificate(caller(), name, reason);
        }
        user
    }

    /// Whether a command with this execution time belongs in the slow log.
    #[inline]
    pub(crate) fn is_slow(&self, time: Duration) -> bool {
        let threshold = u128::try_from(self.settings.slow_threshold_micros());
        threshold.is_ok_and(|micros| time.as_micros() >= micros)
    }

    pub(crate) fn client_gauges(&self) -> ClientGauges {
        ClientGauges {
            blocked: self.blocked_clients.count(),
            memory_bytes: self.budget.bytes(),
            active_workers: self.active_workers.count(),
        }
    }
}
