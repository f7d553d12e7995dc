//! Pure. What the status and the console say about transactions across shards.

use ring::{Feature, HashTags, RingDocument};
use serde::{Deserialize, Serialize};

use crate::metrics::transactions::TransactionActivity;

/// Whether a router runs transactions across shards, and how they fare.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TransactionStatus {
    /// Whether any keys can be combined atomically.
    pub enabled: bool,
    /// If not, the cause and the remedy.
    pub reason: Option<String>,
    /// The router's recent transactions.
    #[serde(flatten)]
    pub activity: TransactionActivity,
}

impl TransactionStatus {
    pub(crate) fn new(document: Option<&RingDocument>, activity: TransactionActivity) -> Self {
        let reason = document.map_or(Some("the ring is not known yet"), obstacle);
        Self { enabled: reason.is_none(), reason: reason.map(str::to_owned), activity }
    }
}

fn obstacle(document: &RingDocument) -> Option<&'static str> {
    match document.hash_tags() {
        _ if document.allows(Feature::Transactions) => None,
        HashTags::On => Some("they start once all shards and routers are upgraded and reachable"),
        HashTags::Off => Some("they need hash tags; run `ringkv hash-tags` or set `spec.hashTags`"),
        _ => Some("they start once the migration to hash tags has finished"),
    }
}

#[cfg(test)]
mod tests {
    use ring::Placement;

    use super::*;

    #[test]
    fn an_older_ring_names_what_prevents_transactions() {
        let id = "1".repeat(32);
        let new = RingDocument::bootstrap(&id, Placement::Classic, 1, [("kv-0", &*id)]).unwrap();
        assert_eq!(obstacle(&new), None);
        let older = |format| RingDocument { format, ..new.bootstrapped() };
        for (document, expected) in [
            (older(7), "upgraded"),
            (older(1), "ringkv hash-tags"),
            (older(1).with_hash_tags().unwrap(), "migration"),
        ] {
            let status = TransactionStatus::new(Some(&document), TransactionActivity::default());
            assert!(!status.enabled && status.reason.unwrap().contains(expected), "{expected}");
        }
    }
}
