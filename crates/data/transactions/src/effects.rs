//! Pure. The result of a step on a shard.

use bytes::Bytes;
use store::{RecordKey, TransactionRecord};

use crate::message::{PubSubCommand, Response, Write};

/// Why a step has had no effect. It displays as the text of the error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// The attempt alone needs more locks than the shard admits, which is this many.
    #[error(
        "ERR transaction is over the limit of {0} keys on one shard; use fewer keys, or give the \
         shards more memory"
    )]
    TooManyKeys(usize),
    /// The request breaks the protocol.
    #[error("ERR RINGKV.TXN may write only the keys that it has locked")]
    NotLocked,
    /// The step depends on an intent that cannot be read, or on such a decision.
    #[error(
        "ERR the record of an unfinished transaction is damaged; replace the replica, or restore \
         a backup"
    )]
    Damaged,
}

/// What must happen before the response to a step is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// As for a read that depends on this batch. 0 stands for none.
    Fetched(u64),
    /// As for a plain write in the newest batch.
    Committed,
    /// The newest batch must be durable, whatever the shard's durability setting. This holds even
    /// if the step has written nothing, because an earlier copy of it may have.
    Durable,
    /// Like `Durable`, but no client is waiting.
    Lazy,
}

/// What a shard must do for a step. The writes and the records belong in one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Effects {
    /// The response to the router.
    pub response: Response,
    /// The writes to apply.
    pub writes: Vec<(RecordKey, Write)>,
    /// The records to store or, without a value, to delete.
    pub records: Vec<(TransactionRecord, Option<Bytes>)>,
    /// The messages to publish once the batch is committed.
    pub messages: Vec<PubSubCommand>,
    /// When the response may be sent.
    pub wait: Wait,
}

impl Effects {
    pub(crate) const fn new(response: Response, wait: Wait) -> Self {
        Self { response, writes: Vec::new(), records: Vec::new(), messages: Vec::new(), wait }
    }
}
