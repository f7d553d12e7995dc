//! Pure. The routers that have joined the relay.
//!
//! When the relay moves to another process, the routers follow at slightly different times. A
//! router that has disappeared is therefore only *missing* for a while, before it counts as gone.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long a missing router is expected back.
const REJOIN_GRACE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Joined,
    Missing { until: Instant },
}

/// The presence of each router, by ID.
#[derive(Debug, Default)]
pub(super) struct Roster(BTreeMap<u64, Presence>);

impl Roster {
    /// Applies the relay's latest list of routers.
    pub(super) fn update(&mut self, joined: &[u64], now: Instant) {
        for presence in self.0.values_mut().filter(|it| **it == Presence::Joined) {
            *presence = Presence::Missing { until: now + REJOIN_GRACE };
        }
        self.0.extend(joined.iter().map(|router| (*router, Presence::Joined)));
    }

    /// Forgets the routers that have been missing for too long.
    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, it| !matches!(it, Presence::Missing { until } if *until <= now));
    }

    /// The only router that may have a client with this ID.
    pub(super) fn router_of(&self, client: u64) -> Option<(u64, Presence)> {
        self.0.range(..=client).next_back().map(|(router, presence)| (*router, *presence))
    }

    /// All routers but `own`, or `None` while one is missing.
    pub(super) fn others(&self, own: u64) -> Option<Vec<u64>> {
        let others = self.0.iter().filter(|(router, _)| **router != own);
        others.map(|(router, it)| (*it == Presence::Joined).then_some(*router)).collect()
    }
}

#[cfg(test)]
mod tests;
