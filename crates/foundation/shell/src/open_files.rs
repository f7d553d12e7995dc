//! Shell. Divides the process's file descriptor limit among its uses, so that clients cannot starve
//! health checks, the admin API, handoffs or the store.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A use of file descriptors that has its own quota. The remainder is for logs, WAL files and
/// outbound connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Connections from Redis clients and routers.
    Clients,
    /// The store's table files.
    Tables,
    /// HTTP connections: health checks, metrics, the admin API and the data API.
    Requests,
    /// Connections to the metrics port, which anyone may reach.
    Scrapes,
    /// Inbound handoff connections.
    Handoffs,
    /// Inbound TLS handshakes within the cluster.
    Handshakes,
    /// TLS handshakes with clients. Routers have no table files, so these take that share.
    ClientHandshakes,
}

impl Purpose {
    /// The quota is the process's limit divided by this number.
    const fn divisor(self) -> u64 {
        match self {
            Self::Clients => 2,
            Self::Tables | Self::ClientHandshakes => 4,
            Self::Requests => 8,
            Self::Handoffs => 16,
            Self::Handshakes => 32,
            Self::Scrapes => 128,
        }
    }
}

/// Returns the requested number of file descriptors, capped at the quota for this purpose.
pub fn cap_to_quota(requested: usize, purpose: Purpose) -> usize {
    let limit = raise();
    let allowed = quota(requested, purpose, limit);
    if allowed < requested && purpose == Purpose::Clients {
        tracing::warn!(
            requested,
            allowed,
            "lowering the client limit: the open file limit (ulimit -Hn) is too low"
        );
    }
    allowed
}

/// Raises the soft limit on open files to the hard limit, which is usually much higher. Child
/// processes inherit it. Returns the limit now in effect, or `None` if there is no limit.
pub fn raise() -> Option<u64> {
    let before = getrlimit(Resource::Nofile);
    let all = Rlimit { current: before.maximum, ..before };
    match setrlimit(Resource::Nofile, all) {
        Ok(()) => all.current,
        Err(error) => {
            tracing::debug!(%error, "cannot raise the open file limit");
            before.current
        }
    }
}

fn quota(requested: usize, purpose: Purpose, limit: Option<u64>) -> usize {
    let quota = limit.and_then(|limit| usize::try_from(limit / purpose.divisor()).ok());
    quota.map_or(requested, |quota| requested.min(quota))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_at_most_half_of_the_limit() {
        assert_eq!(quota(10_000, Purpose::Clients, None), 10_000);
        assert_eq!(quota(10_000, Purpose::Clients, Some(20_000)), 10_000);
        assert_eq!(quota(10_000, Purpose::Clients, Some(19_998)), 9_999);
        assert_eq!(quota(100, Purpose::Clients, Some(1_024)), 100);
    }

    #[test]
    fn all_quotas_fit_within_the_limit() {
        use Purpose::{Clients, Handoffs, Handshakes, Requests, Scrapes, Tables};
        let parts = [Clients, Tables, Requests, Handoffs, Handshakes, Scrapes];
        let all: usize = parts.map(|purpose| quota(usize::MAX, purpose, Some(1_024))).iter().sum();
        assert_eq!(all, 1_000);
    }

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_limit() {
        let limit = raise();
        let now = getrlimit(Resource::Nofile);
        assert_eq!((now.current, limit), (now.maximum, now.maximum));
    }
}
