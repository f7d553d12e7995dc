//! Pure. Why a command cannot be sent now, and the error if that lasts too long.

use std::time::Duration;

use shard_api::router_protocol::Refusal;

/// Why a command waits. Nothing of it was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WaitReason {
    /// The range is held until a handoff or a rename is decided.
    Frozen,
    /// The server no longer owns the range and the new owner is not known yet.
    Moved,
    /// The server does not serve yet; why.
    Loading(String),
    /// No server claims the range; whose it should be.
    Unowned(Option<String>),
    /// The queue to the server is full; its name.
    Busy(String),
    /// The connection was lost before the command was sent, or before a read was answered.
    Lost,
}

impl From<Refusal> for WaitReason {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Frozen(_) => Self::Frozen,
            Refusal::Moved { .. } => Self::Moved,
            Refusal::Loading(why) => Self::Loading(why),
        }
    }
}

impl WaitReason {
    /// Whether it is a pause by a change of owner.
    pub(crate) fn is_handoff(&self) -> bool {
        matches!(self, Self::Frozen | Self::Moved)
    }

    /// The error for the client after so long a wait.
    pub(crate) fn error(&self, waited: Duration) -> String {
        let seconds = waited.as_secs_f64();
        let cause = match self {
            Self::Frozen => {
                "the key's range is changing its server, or the key is being renamed".to_owned()
            }
            Self::Moved => "the new server of the key's range is not known".to_owned(),
            Self::Loading(why) => format!("the key's server does not serve yet: {why}"),
            Self::Unowned(Some(server)) => {
                format!("no server serves the key's range; it belongs to {server}")
            }
            Self::Unowned(None) => "no server serves the key's range".to_owned(),
            Self::Busy(server) => format!("server {server} takes commands too slowly"),
            Self::Lost => "the connection to the key's server was lost".to_owned(),
        };
        let remedy = match self {
            Self::Unowned(_) => "; if it stays so, the cluster's status says what to do",
            _ => "",
        };
        format!(
            "TRYAGAIN {cause} (waited {seconds:.1} s); the command was not applied; \
             try again{remedy}"
        )
    }
}
