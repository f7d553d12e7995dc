//! Pure. The routers that have joined the relay.
//!
//! When the relay moves to another process, the routers follow at slightly different times. A
//! router that has disappeared is therefore only *missing* for a while, before it counts as gone.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long a missing router is expected back.
const REJOIN_GRACE: Duration = Duration::from_secs(1);
/// How long a router serves stored users after it was last sure to have missed no change.
pub(crate) const LEASE: Duration = Duration::from_secs(10);
/// After this long, a router that has left the relay has disconnected its stored users. The margin
/// covers the rates of clocks, and the time that its workers take to notice.
pub(super) const MAX_ABSENCE: Duration = LEASE.saturating_add(Duration::from_secs(1));

/// What decides whether a request has reached every router that may serve stored users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attendance {
    /// When this router joined the relay for the last time.
    pub(super) joined_at: Option<Instant>,
    /// When the latest router left without notice, unless it has returned.
    pub(super) last_departure: Option<Instant>,
    /// Grows whenever a router joins. It may have left before this one joined.
    n_arrivals: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Joined,
    Missing { until: Instant },
}

/// The routers, by ID.
#[derive(Debug, Default)]
pub(super) struct Roster {
    presences: BTreeMap<u64, Presence>,
    /// When each router left without notice, if that was recently.
    departures: BTreeMap<u64, Instant>,
    n_arrivals: u64,
}

impl Roster {
    /// Applies the relay's latest list of routers.
    pub(super) fn update(&mut self, joined: &[u64], now: Instant) {
        let is_new = |router| self.presences.get(router) != Some(&Presence::Joined);
        self.n_arrivals += u64::from(joined.iter().any(is_new));
        self.departures.retain(|it, since| !joined.contains(it) && now < *since + MAX_ABSENCE);
        for (router, presence) in &mut self.presences {
            if *presence == Presence::Joined && !joined.contains(router) {
                *presence = Presence::Missing { until: now + REJOIN_GRACE };
                self.departures.insert(*router, now);
            }
        }
        self.presences.extend(joined.iter().map(|router| (*router, Presence::Joined)));
    }

    /// Forgets a router that is about to leave.
    pub(super) fn dismiss(&mut self, router: u64) {
        self.presences.remove(&router);
    }

    /// The attendance, for a router that joined at this time.
    pub(super) fn attendance(&self, joined_at: Option<Instant>) -> Attendance {
        let last_departure = self.departures.values().max().copied();
        Attendance { joined_at, last_departure, n_arrivals: self.n_arrivals }
    }

    /// Forgets the routers that have been missing for too long.
    pub(super) fn expire(&mut self, now: Instant) {
        self.presences.retain(|_, it| !matches!(it, Presence::Missing { until } if *until <= now));
    }

    /// The only router that may have a client with this ID.
    pub(super) fn router_of(&self, client: u64) -> Option<(u64, Presence)> {
        self.presences.range(..=client).next_back().map(|(router, presence)| (*router, *presence))
    }

    /// All routers but `own`, or `None` while one is missing.
    pub(super) fn others(&self, own: u64) -> Option<Vec<u64>> {
        let others = self.presences.iter().filter(|(router, _)| **router != own);
        others.map(|(router, it)| (*it == Presence::Joined).then_some(*router)).collect()
    }
}

#[cfg(test)]
mod tests;
