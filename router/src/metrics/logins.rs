//! Shell. Counts and logs failed logins, so that a client with an old password can be found.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

/// Each host is logged at most once in this time, so that a busy one does not hide the others.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The number of hosts that are logged in that time.
const MAX_LOGGED_HOSTS: usize = 32;

/// The failed logins over RESP and HTTP.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins {
    pub(super) total: Counter,
    logged_at: Mutex<BTreeMap<String, Instant>>,
}

impl FailedLogins {
    /// Records a failed login from the address `client`. `user` is `None` if there is no such user.
    pub(crate) fn record(&self, protocol: &str, client: &str, user: Option<&str>) {
        let total = self.total.inc() + 1;
        if self.should_log(client, Instant::now()) {
            let user = user.unwrap_or("(unknown)");
            tracing::warn!(client, user, protocol, total, "login failed");
        }
    }

    fn should_log(&self, client: &str, now: Instant) -> bool {
        let host = client.rsplit_once(':').map_or(client, |(host, _port)| host);
        let mut logged_at = self.logged_at.lock();
        logged_at.retain(|_, at| now < *at + LOG_INTERVAL);
        let is_due = logged_at.len() < MAX_LOGGED_HOSTS && !logged_at.contains_key(host);
        if is_due {
            logged_at.insert(host.to_owned(), now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_hosts_is_logged_once_per_interval() {
        let logins = FailedLogins::default();
        let start = Instant::now();
        for host in 0..MAX_LOGGED_HOSTS {
            assert!(logins.should_log(&format!("[::{host}]:1"), start));
            assert!(!logins.should_log(&format!("[::{host}]:2"), start));
        }
        assert!(!logins.should_log("another:1", start));
        assert!(logins.should_log("[::0]:3", start + LOG_INTERVAL));
    }
}
