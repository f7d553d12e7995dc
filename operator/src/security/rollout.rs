//! Pure. Decides which pods a change has to wait for.

use crd::condition_reasons as reason;
use crd::names::Component;
use tls::{Mode, Reports};

use super::record::Record;
use super::{Input, Kind};
use crate::condition::ConditionState;
use crate::observed::{Activity, Peer};

/// How long a change waits for a pod that cannot be asked, in seconds. A kubelet refreshes its
/// volumes within 90 s even if nothing prompts it.
pub(super) const MAX_PROPAGATION: i64 = 120;
/// Limit on the pods that a condition names.
const MAX_NAMED_PODS: usize = 8;

/// Why a pod has not confirmed the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    /// It reports other files.
    Stale,
    /// It has not answered.
    Silent,
    /// It cannot be asked, and may have mounted other files.
    Opaque,
}

/// How far the pods have come in loading the record, or the routers in loading the users.
#[derive(Default)]
pub(crate) struct Progress {
    /// The pods that hold up the next step.
    pub(crate) waiting: Vec<(Peer, Lag)>,
    /// The pods to ask what they have loaded. Each is asked until it has confirmed the record.
    pub(crate) to_ask: Vec<Peer>,
    /// Whether the last change is unconfirmed, and so recent that it may still be on its way.
    pub(crate) is_recent: bool,
}

impl Progress {
    pub(super) fn of(input: Input<'_>, record: &Record) -> Self {
        if record.is_idle() {
            return Self::default();
        }
        let rollout = record.state.rollout.as_ref();
        let is_recent = rollout.is_some_and(|it| input.now < it.since + MAX_PROPAGATION);
        let digests = [record.internal.digest(), record.clients.digest()];
        let lags = input.peers.iter();
        let lags = lags.filter_map(|it| Some((it, lag(it, input.answers.get(&it.uid), &digests)?)));
        Self::new(lags, rollout.is_some(), is_recent, input.now)
    }

    /// `lags` has the pods that have not confirmed their files. Unless the last change
    /// `is_unconfirmed`, those that have not answered are new, and started with the current files.
    pub(super) fn new<'a>(
        lags: impl Iterator<Item = (&'a Peer, Lag)>,
        is_unconfirmed: bool,
        is_recent: bool,
        now: i64,
    ) -> Self {
        let mut progress = Self { is_recent, ..Self::default() };
        for (peer, lag) in lags {
            // On a lost node, a pod stays terminating for good.
            let may_run = peer.deadline.is_none_or(|it| now <= it);
            let is_waited_for = match lag {
                Lag::Stale => true,
                Lag::Silent => is_unconfirmed && may_run,
                Lag::Opaque => is_recent && may_run,
            };
            progress.waiting.extend(is_waited_for.then(|| (peer.clone(), lag)));
            progress.to_ask.extend(matches!(lag, Lag::Stale | Lag::Silent).then(|| peer.clone()));
        }
        progress.waiting.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        progress
    }

    /// If only the pods know which mode is in use, waits for one of them to answer. Starting from
    /// `off` would expose a cluster that requires TLS.
    pub(super) fn of_inquiry(input: Input<'_>) -> Option<Self> {
        let is_unknown = input.cluster.spec.tls.is_some()
            && !input.is_new
            && input.last_mode == Mode::Off
            && input.answers.is_empty()
            && [Kind::Record, Kind::Internal].iter().all(|kind| !input.stored.contains_key(kind));
        let name = Kind::Internal.name(input.cluster.names());
        let knows = |peer: &&Peer| {
            is_unknown
                && matches!(peer.activity, Activity::Serving(_))
                && peer.secrets.contains(&name)
        };
        let to_ask: Vec<Peer> = input.peers.iter().filter(knows).cloned().collect();
        (!to_ask.is_empty()).then(|| Self { to_ask, ..Self::default() })
    }

    /// The condition `Tls`, unless every pod has confirmed the record.
    pub(super) fn condition(&self, record: &Record) -> Option<ConditionState> {
        let pods = list(self.waiting.iter().map(|(Peer { name, component, .. }, lag)| {
            match (lag, component) {
                (Lag::Silent, _) => format!("{name} (no answer yet)"),
                (Lag::Opaque, Component::Backup | Component::Restore) => format!("{name} (Job)"),
                (Lag::Opaque, _) => format!("{name} (starting)"),
                (Lag::Stale, _) => name.clone(),
            }
        }));
        let message = match (record.state.rollout.as_ref().map(|it| &it.step), pods) {
            (None, None) => return None,
            (Some(step), None) => step.clone(),
            (Some(step), Some(pods)) => format!("{step}: waiting for {pods}"),
            (None, Some(pods)) => format!("waiting for {pods} to load the current certificates"),
        };
        Some(ConditionState::no(reason::PROGRESSING, message))
    }
}

/// `digests` are those of the internal files, and of the files for clients.
fn lag(peer: &Peer, answer: Option<&Reports>, digests: &[String; 2]) -> Option<Lag> {
    let reports = match (peer.activity, answer) {
        (Activity::Failing, _) => return None,
        // It retries until it has loaded the files, so it need not delay every step.
        (Activity::Opaque, _) if peer.component == Component::Archiver => return None,
        (Activity::Opaque, _) => return Some(Lag::Opaque),
        (Activity::Serving(_), None) => return Some(Lag::Silent),
        (Activity::Serving(_), Some(reports)) => reports,
    };
    let n_scopes = if peer.component == Component::Router { 2 } else { 1 };
    let mut scopes = [&reports.internal, &reports.clients].into_iter().zip(digests).take(n_scopes);
    let is_loaded =
        scopes.all(|(report, digest)| report.as_ref().is_some_and(|it| it.digest == *digest));
    (!is_loaded).then_some(Lag::Stale)
}

/// Joins the names of pods, up to a limit.
pub(super) fn list(mut names: impl Iterator<Item = String>) -> Option<String> {
    let named = names.by_ref().take(MAX_NAMED_PODS).reduce(|all, it| format!("{all}, {it}"))?;
    Some(match names.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    })
}
