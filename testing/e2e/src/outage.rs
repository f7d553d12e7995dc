//! Pure. Decides which client errors are explained by the faults that a test injected.

use ring::{Point, RangeMap};

use crate::client_error::{ClientError, ErrorKind};

/// How long a client may take to notice that its connection was closed after a lost write.
const MAX_CLOSING_MS: u64 = 1_000;

/// The component that a fault made unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The named shard. Requests for its keys may fail.
    Shard(String),
    /// A router. Connections to it may break.
    Router,
    /// A router cut off from the network. Connections to it may break. Any request that it had
    /// already received may fail, and that error arrives once the network is back.
    IsolatedRouter {
        /// When the router was isolated, in Unix milliseconds.
        isolated_ms: u64,
    },
    /// The whole cluster. Any request may fail and any connection may break.
    Everything,
    /// Free disk space.
    Disk,
}

/// A period during which a component was unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The unavailable component.
    pub victim: Victim,
    /// The start of the outage, in Unix milliseconds.
    pub from_ms: u64,
    /// When the component was seen to serve again, in Unix milliseconds.
    pub until_ms: u64,
}

impl Outage {
    /// Whether this outage explains the error's kind, keys and timing.
    fn explains(&self, error: &ClientError, rings: &[RangeMap<String>]) -> bool {
        if error.replied_ms < self.from_ms || error.called_ms > self.until_ms {
            return false;
        }
        let kind = error.kind;
        let refused = is_lost(error);
        match &self.victim {
            Victim::Router => kind == ErrorKind::Connection,
            Victim::IsolatedRouter { isolated_ms } => {
                kind == ErrorKind::Connection || refused && error.called_ms <= *isolated_ms
            }
            Victim::Shard(name) => refused && error.keys.iter().any(|key| owned(name, key, rings)),
            Victim::Everything => {
                refused || matches!(kind, ErrorKind::Connection | ErrorKind::Loading)
            }
            // A refused write stops the rest of its pipeline.
            Victim::Disk => matches!(kind, ErrorKind::DiskFull | ErrorKind::TryAgain),
        }
    }
}

const fn is_lost(error: &ClientError) -> bool {
    matches!(error.kind, ErrorKind::TryAgain | ErrorKind::OutcomeUnknown)
}

/// Whether the shard owned `key` in any of `rings`.
fn owned(shard: &str, key: &str, rings: &[RangeMap<String>]) -> bool {
    let point = Point::of(key.as_bytes());
    rings.iter().any(|ring| ring.get(point).is_some_and(|owner| owner == shard))
}

/// Returns the errors that no outage explains. A shard's outage only explains errors on keys that
/// it owned in one of `rings`. A lost or refused command in turn explains a broken connection
/// right after it, because a router then closes a connection that pipelines.
#[must_use]
pub fn unexplained<'a>(
    errors: &'a [ClientError],
    outages: &[Outage],
    rings: &[RangeMap<String>],
) -> Vec<&'a ClientError> {
    let is_explained =
        |error: &ClientError| outages.iter().any(|outage| outage.explains(error, rings));
    let (explained, mut rest): (Vec<_>, Vec<_>) = errors.iter().partition(|it| is_explained(it));
    for lost in explained.into_iter().filter(|it| is_lost(it) || it.kind == ErrorKind::DiskFull) {
        let closing = lost.replied_ms..=lost.replied_ms + MAX_CLOSING_MS;
        rest.retain(|it| it.kind != ErrorKind::Connection || !closing.contains(&it.replied_ms));
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::RingRange;

    fn explained(kind: ErrorKind, key: Option<&str>, at: u64) -> bool {
        let keys = key.into_iter().map(ToOwned::to_owned).collect();
        let text = String::new();
        let error = ClientError { kind, keys, called_ms: at, replied_ms: at + 5, text };
        let mut ring = RangeMap::default();
        let point = Point::of(b"mine");
        ring.insert(RingRange::new(point, Point(point.0 + 1)).expect("a range"), "kv-1".to_owned());
        let outages = [
            Outage { victim: Victim::Shard("kv-1".to_owned()), from_ms: 100, until_ms: 200 },
            Outage { victim: Victim::Router, from_ms: 300, until_ms: 400 },
            Outage {
                victim: Victim::IsolatedRouter { isolated_ms: 510 },
                from_ms: 500,
                until_ms: 600,
            },
        ];
        unexplained(&[error], &outages, &[ring]).is_empty()
    }

    #[test]
    fn errors_need_the_right_time_and_the_right_key() {
        assert!(explained(ErrorKind::TryAgain, Some("mine"), 150));
        assert!(explained(ErrorKind::OutcomeUnknown, Some("mine"), 96));
        assert!(!explained(ErrorKind::TryAgain, Some("other"), 150));
        assert!(!explained(ErrorKind::TryAgain, Some("mine"), 250));
        assert!(!explained(ErrorKind::UnexpectedReply, Some("mine"), 150));
        assert!(!explained(ErrorKind::Connection, Some("mine"), 150));
        assert!(explained(ErrorKind::Connection, None, 350));
        assert!(!explained(ErrorKind::TryAgain, Some("mine"), 350));
        assert!(explained(ErrorKind::Connection, None, 550));
        assert!(explained(ErrorKind::OutcomeUnknown, Some("other"), 510));
        assert!(!explained(ErrorKind::OutcomeUnknown, Some("other"), 511));
    }

    #[test]
    fn a_connection_may_close_only_right_after_an_explained_loss() {
        let error = |kind, at_ms| ClientError {
            kind,
            keys: Vec::new(),
            called_ms: at_ms,
            replied_ms: at_ms,
            text: String::new(),
        };
        let outages = [Outage { victim: Victim::Everything, from_ms: 0, until_ms: 100 }];
        let n_unexplained = |lost_ms, closed_ms| {
            let errors =
                [error(ErrorKind::TryAgain, lost_ms), error(ErrorKind::Connection, closed_ms)];
            unexplained(&errors, &outages, &[]).len()
        };
        assert_eq!(n_unexplained(100, 200), 0);
        assert_eq!(n_unexplained(100, 101 + MAX_CLOSING_MS), 1);
        assert_eq!(n_unexplained(150, 200), 2);
    }
}
