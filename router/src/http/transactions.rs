//! Pure. What the status and the console say about transactions across shards.

use serde::{Deserialize, Serialize};

use crate::metrics::transactions::TransactionActivity;

/// How a router's transactions across shards fare.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TransactionStatus {
    /// Whether any keys can be combined atomically, which is always so.
    pub enabled: bool,
    /// Always null. Scripts may read it beside `enabled`.
    pub reason: Option<String>,
    /// The router's recent transactions.
    #[serde(flatten)]
    pub activity: TransactionActivity,
}

impl TransactionStatus {
    pub(crate) const fn new(activity: TransactionActivity) -> Self {
        Self { enabled: true, reason: None, activity }
    }
}
