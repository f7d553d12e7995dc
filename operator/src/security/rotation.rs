//! Pure. Replaces the cluster token in three steps. Each is compatible with the one before it, and
//! waits until every running pod has loaded that one.

use std::collections::BTreeMap;
use std::mem::swap;

use serde::{Deserialize, Serialize};
use shard_api::{Secret, Tokens};

use super::rollout::{Lag, MAX_PROPAGATION, list};
use crate::observed::Peer;

/// The state of the last rotation. It is stored with the tokens, so each step is one atomic write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rotation {
    /// The value of the annotation that started it.
    request: String,
    /// The step that the pods are loading. `None` once the rotation has finished.
    step: Option<Step>,
    /// When that step was written, in Unix seconds.
    since: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Step {
    AcceptNew,
    PresentNew,
    RefuseOld,
}

impl Rotation {
    /// Whether a rotation is in progress, or `request` asks for another one.
    pub(crate) fn is_pending(&self, request: &str) -> bool {
        self.step.is_some() || (!request.is_empty() && request != self.request)
    }

    /// Whether the last step may still be on its way to the pods.
    pub(crate) fn is_recent(&self, now: i64) -> bool {
        self.step.is_some() && now < self.since.saturating_add(MAX_PROPAGATION)
    }

    /// Takes the next step, unless one of the pods that have not confirmed `tokens` holds it up.
    /// Returns a description of the progress, or `None` if the rotation has finished.
    pub(crate) fn advance(
        &mut self,
        tokens: &mut Tokens,
        request: &str,
        lagging: &[(&Peer, Lag)],
        successor: Secret,
        now: i64,
    ) -> Option<String> {
        if let Some(pods) = self.describe_waiting(lagging, now) {
            return Some(format!("rotating the cluster token: waiting for {pods}"));
        }
        self.since = now;
        self.step = match self.step {
            None => {
                request.clone_into(&mut self.request);
                tokens.secondary = Some(successor);
                Some(Step::AcceptNew)
            }
            Some(Step::AcceptNew) => match &mut tokens.secondary {
                Some(new) => {
                    swap(&mut tokens.primary, new);
                    Some(Step::PresentNew)
                }
                // Someone has edited the Secret. Going on could keep the old token.
                None => {
                    tokens.secondary = Some(successor);
                    Some(Step::AcceptNew)
                }
            },
            Some(Step::PresentNew) => {
                tokens.secondary = None;
                Some(Step::RefuseOld)
            }
            Some(Step::RefuseOld) => None,
        };
        self.step.map(|_| "rotating the cluster token".to_owned())
    }

    fn describe_waiting(&self, lagging: &[(&Peer, Lag)], now: i64) -> Option<String> {
        let waiting = lagging.iter().filter_map(|(peer, lag)| {
            let why = match lag {
                Lag::Stale => "has other tokens",
                // On a lost node, a pod stays terminating for good.
                Lag::Silent if peer.deadline.is_none_or(|it| now <= it) => "no answer yet",
                Lag::Opaque if self.is_recent(now) => "starting",
                Lag::Silent | Lag::Opaque => return None,
            };
            Some((&peer.name, why))
        });
        list(BTreeMap::from_iter(waiting).into_iter().map(|(pod, why)| format!("{pod} ({why})")))
    }
}
