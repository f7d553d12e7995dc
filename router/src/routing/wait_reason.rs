//! Pure. The reasons why a command cannot be sent yet, and the error if the wait times out.

use std::time::Duration;

use router_protocol::RangeRefusal;

/// Why a command is waiting. No waiting request has modified any data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WaitReason {
    /// The range is frozen until a handoff or a rename is decided, or its writes are throttled.
    Frozen,
    /// A transaction has locked a key in the slot.
    Locked,
    /// A script has used a key outside its slot, and so needs a transaction across shards.
    Escaped,
    /// The shard does not know a script's digest.
    MissingScript,
    /// The shard no longer owns the range, and the new owner is not known yet.
    Moved,
    /// The shard is not serving yet, for the given reason.
    Loading(String),
    /// No shard claims the range. Holds the expected owner, if known.
    Unowned(Option<String>),
    /// The queue to the named shard is full.
    Busy(String),
    /// The connection was lost before the command was sent, or before a read got its reply.
    ConnectionLost,
    /// The reply to a read was dropped, because there was no memory for it.
    Memory,
}

impl From<RangeRefusal> for WaitReason {
    fn from(refusal: RangeRefusal) -> Self {
        match refusal {
            RangeRefusal::Frozen(_) => Self::Frozen,
            RangeRefusal::Locked(_) => Self::Locked,
            RangeRefusal::Escaped(_) => Self::Escaped,
            RangeRefusal::MissingScript(_) => Self::MissingScript,
            RangeRefusal::Moved { .. } => Self::Moved,
            RangeRefusal::Loading(why) => Self::Loading(why),
        }
    }
}

impl WaitReason {
    /// Whether the wait counts as a handoff pause.
    pub(crate) fn is_handoff(&self) -> bool {
        matches!(self, Self::Frozen | Self::Moved)
    }

    /// The error text for a command that timed out after `waited`.
    pub(crate) fn error(&self, waited: Duration) -> String {
        let seconds = waited.as_secs_f64();
        let cause = match self {
            Self::Frozen => {
                "the key's range is being handed off, the key is being renamed, or its \
                database's size limit is throttling writes"
                    .to_owned()
            }
            Self::Locked => "a transaction has locked the key".to_owned(),
            Self::Escaped => {
                "the script uses several slots, which the router's ring does not allow".to_owned()
            }
            Self::MissingScript => "the shard keeps evicting the script".to_owned(),
            Self::Moved => "the new owner of the key's range is not known".to_owned(),
            Self::Loading(why) => format!("the key's shard is not serving yet: {why}"),
            Self::Unowned(Some(shard)) => {
                format!("no shard serves the key's range; it belongs to {shard}")
            }
            Self::Unowned(None) => "no shard serves the key's range".to_owned(),
            Self::Busy(shard) => format!("shard {shard} is overloaded"),
            Self::ConnectionLost => "the connection to the key's shard was lost".to_owned(),
            Self::Memory => "the router has no memory for the reply".to_owned(),
        };
        let remedy = match self {
            Self::Unowned(_) => "; if this persists, check the cluster's status",
            _ => "",
        };
        format!(
            "TRYAGAIN {cause} (waited {seconds:.1} s); the command was not applied; \
             try again{remedy}"
        )
    }
}
