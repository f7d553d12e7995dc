//! Pure. What the status and the metrics say about TLS, users and credentials.

use crd::{ConditionType, KvClusterStatus, TlsStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use tls::{Mode, Scope, Settings};

use super::Input;
use super::record::Record;
use crate::condition::{ConditionState, summarize};

/// The outcome of a decision, for users.
#[derive(Default)]
pub(crate) struct Summary {
    pub(crate) status: Option<TlsStatus>,
    pub(crate) tls: Option<ConditionState>,
    pub(crate) users: Option<ConditionState>,
    /// The scope, the kind (`leaf` or `ca`) and the expiry in Unix seconds of each certificate.
    pub(crate) expiries: Vec<(Scope, &'static str, i64)>,
    /// The progress of a rotation of the token.
    pub(crate) rotation: Option<String>,
    /// Why the routers refuse every login with the password.
    pub(crate) lockout: Option<String>,
}

impl Summary {
    /// `pending` says why TLS does not match the spec yet, if it does not.
    pub(super) fn new(
        input: Input<'_>,
        record: &Record,
        pending: Option<ConditionState>,
        users: Option<ConditionState>,
    ) -> Self {
        if input.cluster.spec.tls.is_none() && record.is_idle() {
            return Self { users, ..Self::default() };
        }
        let mut expiries = Vec::new();
        for (scope, files) in
            [(Scope::Internal, &record.internal), (Scope::Clients, &record.clients)]
        {
            let Ok(settings) = Settings::new(files, scope) else { continue };
            for (kind, validity) in [("leaf", settings.validity()), ("ca", settings.ca_validity())]
            {
                expiries.extend(validity.map(|it| (scope, kind, it.not_after)));
            }
        }
        let earliest = expiries.iter().filter(|it| it.1 == "leaf").map(|it| it.2).min();
        let status = TlsStatus {
            mode: record.internal.mode.to_string(),
            digest: record.internal.digest(),
            expires_at: earliest.and_then(|it| Timestamp::from_second(it).ok()).map(Time),
        };
        let tls = pending.unwrap_or_else(|| match record.clients.mode {
            Mode::Require => ConditionState::yes(reason::REQUIRED, "every connection uses TLS"),
            _ => ConditionState::yes(
                reason::PLAINTEXT_ALLOWED,
                "internal connections use TLS, and clients may still connect without it",
            ),
        });
        Self { status: Some(status), tls: Some(tls), users, expiries, ..Self::default() }
    }

    /// Describes a setting that will not be in force until a user intervenes.
    fn fault(&self) -> Option<ConditionState> {
        let fault =
            self.tls.iter().chain(&self.users).find(|it| it.reason == reason::INVALID_SECRET)?;
        Some(ConditionState::yes(fault.reason, &fault.message))
    }

    /// Makes `Ready` false unless the security settings are in force. Other causes take precedence.
    fn affect_readiness(&self, status: &mut KvClusterStatus, before: &KvClusterStatus, now: &Time) {
        let holds = |of| status.condition(of).filter(|it| it.status == "True");
        let is_progressing = holds(ConditionType::Progressing).is_some();
        // A shared node is the one degradation that leaves `Ready` true.
        let is_degraded =
            holds(ConditionType::Degraded).is_some_and(|it| it.reason != reason::SHARED_MACHINE);
        if let Some(why) =
            self.lockout.as_ref().filter(|_| holds(ConditionType::Available).is_some())
        {
            let state = ConditionState::no(reason::INVALID_SECRET, why);
            state.set(ConditionType::Available, status, before, now);
        }
        if let Some(fault) = self.fault().filter(|_| !is_degraded) {
            fault.set(ConditionType::Degraded, status, before, now);
        }
        let rollout =
            self.tls.iter().chain(&self.users).find(|it| it.reason == reason::PROGRESSING);
        let change = rollout.map(|it| &it.message).or(self.rotation.as_ref());
        if let Some(change) = change.filter(|_| !is_progressing && !is_degraded) {
            status.phase = Some(reason::SECURING.to_owned());
            let state = ConditionState::yes(reason::SECURING, change);
            state.set(ConditionType::Progressing, status, before, now);
        }
    }
}

/// Adds `status.tls` and the conditions `Tls` and `Users`. If the reconcile ended before it had a
/// summary, they stay as they were, with the generation that they describe.
pub(crate) fn with_security(
    mut status: KvClusterStatus,
    summary: Option<Summary>,
    before: &KvClusterStatus,
    now: &Time,
) -> KvClusterStatus {
    let types = [ConditionType::Tls, ConditionType::Users];
    status.conditions.retain(|it| !types.iter().any(|of| it.type_ == of.as_str()));
    let Some(summary) = summary else {
        status.conditions.extend(types.into_iter().filter_map(|of| before.condition(of).cloned()));
        return status;
    };
    let unaffected = status.conditions.clone();
    summary.affect_readiness(&mut status, before, now);
    if status.conditions != unaffected {
        status = summarize(status, before, now);
    }
    status.tls = summary.status;
    for (of, state) in types.into_iter().zip([summary.tls, summary.users]) {
        if let Some(state) = state {
            state.set(of, &mut status, before, now);
        }
    }
    status
}
