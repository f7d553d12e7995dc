//! Pure. What can come of a command: a reply, or a reason to wait.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use commands::Failure;
use engine::Lease;
use resp::commands::Id;
use resp::redis::Reply;
use ring::RingRange;
use shard_api::router_protocol::Refusal;
use store::BatchNo;

use super::CaptureQueue;

const WRITES_SLOWED: &str = "TRYAGAIN writes to the key's range wait for a handoff to keep up; the \
    command was not applied";

/// What came of a command.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// It is done; the reply may go out when this batch is released.
    Answer(Reply, BatchNo),
    /// As `Answer`, but the batch has to be on disk first, whatever the durability.
    AnswerWhenDurable(Reply, BatchNo),
    /// As `Answer`, and then the connection ends.
    Close(Reply),
    /// It cannot run yet; nothing was applied. To be tried again.
    Hold(Hold),
    /// A cluster-wide command, to be done piece by piece.
    Walk(Id),
    /// To be answered when the view differs from this number, or after a while.
    Watch(u64),
}

/// What a held command waits for.
#[derive(Clone, Debug)]
pub(crate) enum Hold {
    /// Other segments. The text is the answer when the wait takes too long.
    Segments(Cow<'static, str>),
    /// The queue of a capture to fall below its limit.
    Capture(Arc<CaptureQueue>),
    /// Batches to be committed.
    Backlog,
    /// The other copies to confirm that this one acts as the server, after that time.
    Lease(Arc<Lease>, Duration),
}

impl Hold {
    /// The answer when the wait took too long.
    pub(crate) fn too_long(&self) -> Cow<'static, str> {
        match self {
            Self::Segments(text) => text.clone(),
            Self::Capture(_) => WRITES_SLOWED.into(),
            Self::Backlog => {
                "TRYAGAIN the disk does not keep up; the command was not applied".into()
            }
            Self::Lease(..) => {
                "TRYAGAIN the other copies do not answer; the command was not applied".into()
            }
        }
    }
}

/// Why a command did not run. Nothing of it was applied.
#[derive(Debug)]
pub(super) enum Blocked {
    /// A key is not served here, or not now.
    Refused(Refusal),
    /// A handoff that captures writes of this range does not keep up.
    Captured(RingRange, Arc<CaptureQueue>),
    /// Too much waits to be committed.
    Backlog,
    /// Another copy may act as this server by now.
    Unconfirmed(Arc<Lease>, Duration),
    Failed(Failure),
}

impl<T: Into<Failure>> From<T> for Blocked {
    fn from(failure: T) -> Self {
        Self::Failed(failure.into())
    }
}
