//! Pure. Decides the contents of a cluster's TLS Secrets, and of the routers' copy of the users.
//!
//! All state is in one Secret, the [`Record`], so each transition is one atomic write. The Secrets
//! that pods mount are copies of its parts. They are written after it, and repaired from it.
//!
//! Pods load a change at different times. Any two of them can still connect, because a change is
//! either compatible with everything that a pod may still use, or waits until every pod has
//! confirmed the previous one.
//!
//! [`secret_store`] and [`prober`] do the I/O for these decisions. [`generated`] and [`rotation`]
//! decide about the token and the password.

mod authority;
mod clients;
pub(crate) mod connections;
pub(crate) mod credentials;
pub(crate) mod generated;
mod internal;
pub(crate) mod prober;
mod record;
mod rollout;
mod rotation;
pub(crate) mod secret_store;
mod summary;
mod supplied;
#[cfg(test)]
mod tests;
pub(crate) mod users;

use std::collections::BTreeMap;

use crd::names::Names;
use crd::{RENEW_CERTIFICATES, condition_reasons as reason};
use shard_api::Secret;
use tls::{Mode, Reports, Scope, Settings};

use self::record::{Record, Rollout};
pub(crate) use self::rollout::Lag;
use self::rollout::Progress;
pub(crate) use self::summary::{Summary, with_security};
pub(crate) use self::supplied::{check_text, supplied_names};
use crate::condition::ConditionState;
use crate::observed::Peer;
use crate::validate::ValidCluster;

/// The keys and values of a Secret.
pub(crate) type Data = BTreeMap<String, Vec<u8>>;
/// The operator's Secrets that exist, or that should.
pub(crate) type Secrets = BTreeMap<Kind, Data>;

/// The operator's Secrets, in the order in which they must be written: a CA is stored before
/// anything that it signed, and is published before the routers present it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Record,
    PublishedCas,
    Internal,
    Clients,
    Users,
    Token,
    Password,
    /// The copy of the token and the password.
    Saved,
}

impl Kind {
    pub(crate) const CREDENTIALS: [Self; 3] = [Self::Token, Self::Password, Self::Saved];
    pub(crate) const TLS_AND_USERS: [Self; 5] =
        [Self::Record, Self::PublishedCas, Self::Internal, Self::Clients, Self::Users];

    pub(crate) fn name(self, names: Names<'_>) -> String {
        match self {
            Self::Record => names.ca_keys_secret(),
            Self::PublishedCas => names.ca_secret(),
            Self::Internal => names.internal_tls_secret(),
            Self::Clients => names.router_tls_secret(),
            Self::Users => names.router_users_secret(),
            Self::Token => names.internal_secret(),
            Self::Password => names.auth_secret(),
            Self::Saved => names.saved_credentials_secret(),
        }
    }
}

/// Everything that a decision depends on.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) cluster: &'a ValidCluster,
    /// The annotations of the KvCluster.
    pub(crate) requests: &'a BTreeMap<String, String>,
    pub(crate) stored: &'a Secrets,
    /// The Secrets that the spec names and that exist, by name.
    pub(crate) supplied: &'a BTreeMap<String, Data>,
    pub(crate) peers: &'a [Peer],
    /// The responses to `GET /tls`, by pod UID. All were given after the TLS Secrets were last
    /// written.
    pub(crate) answers: &'a BTreeMap<String, Reports>,
    /// The same for the routers' users, and the time when that file was last written.
    pub(crate) user_answers: &'a BTreeMap<String, users::Answer>,
    /// The routers' copy of the users in the previous reconcile, which outlives its deletion.
    pub(crate) remembered_users: Option<&'a Data>,
    /// The password in the Secret of the operator's user, which a failure may have left behind.
    pub(crate) published_password: Option<&'a [u8]>,
    /// The password that the operator's user gets if it needs a new one.
    pub(crate) random_password: &'a Secret,
    /// Whether the cluster has no StatefulSet yet, and so no process to stay compatible with.
    pub(crate) is_new: bool,
    /// The internal mode in the status, which outlives the Secrets.
    pub(crate) last_mode: Mode,
    /// The time in Unix seconds.
    pub(crate) now: i64,
}

impl Input<'_> {
    /// The highest internal mode that the status or a pod reports.
    fn mode_in_use(&self) -> Mode {
        let reported = self.answers.values().filter_map(|it| Some(it.internal.as_ref()?.mode));
        reported.fold(self.last_mode, Mode::max)
    }
}

/// What to write, whom to ask, and what to report.
pub(crate) struct Decision {
    /// A Secret that is absent here is left as it is.
    pub(crate) secrets: Secrets,
    /// The settings for the operator's own connections.
    pub(crate) settings: Option<Settings>,
    /// Why a Secret that pods mount cannot be written. The reconcile cannot go on without it.
    pub(crate) blocker: Option<String>,
    /// Describes the change that this decision starts.
    pub(crate) started: Option<String>,
    pub(crate) progress: Progress,
    pub(crate) users: users::FollowUp,
    pub(crate) summary: Summary,
}

/// One transition of the record.
struct Transition<'a> {
    input: Input<'a>,
    record: Record,
    /// Whether every pod has loaded the record as it was before this transition.
    was_confirmed: bool,
    /// Describes the changes so far.
    steps: Vec<String>,
    /// What is wrong with the Secrets that the spec names.
    problems: Vec<String>,
    /// What the user has to do about the client CA.
    warning: Option<ConditionState>,
}

/// Takes at most one step towards the spec.
///
/// # Errors
/// A certificate could not be issued.
pub(crate) fn decide(input: Input<'_>) -> Result<Decision, tls::Error> {
    if let Some(progress) = Progress::of_inquiry(input) {
        let why = "the TLS Secrets are missing; asking the pods which mode they use".to_owned();
        let tls = Some(ConditionState::no(reason::PROGRESSING, &why));
        let summary = Summary { tls, ..Summary::default() };
        let ((secrets, settings, started, users), blocker) = (Default::default(), Some(why));
        return Ok(Decision { secrets, settings, blocker, started, progress, users, summary });
    }
    let record = Record::recover(input);
    let needs_repair = record.mounted().any(|(kind, data)| input.stored.get(&kind) != Some(&data));
    let was_confirmed = !needs_repair && Progress::of(input, &record).waiting.is_empty();
    let (steps, problems, warning) = Default::default();
    let mut next = Transition { input, record, was_confirmed, steps, problems, warning };
    next.advance()?;
    let Transition { mut record, steps, problems, warning, .. } = next;

    let mut started = (!steps.is_empty()).then(|| steps.join("; "));
    let mut step = started.clone();
    if needs_repair && step.is_none() && !record.is_idle() {
        // If a change is in progress, the operator may have stopped between its writes.
        step = record.state.rollout.take().map(|it| it.step).or_else(|| {
            started = Some("restoring a Secret that was deleted or edited".to_owned());
            started.clone()
        });
    }
    // Answers from before a change cannot confirm it.
    let none = BTreeMap::new();
    let answers = if step.is_some() { &none } else { input.answers };
    if let Some(step) = step {
        record.state.rollout = Some(Rollout { step, since: input.now });
    }
    let progress = Progress::of(Input { answers, ..input }, &record);

    let mut secrets = record.secrets(input.stored);
    let users::Outcome { copy, condition: users_condition, follow_up: users } =
        users::decide(input);
    secrets.extend(copy.map(|data| (Kind::Users, data)));
    let problem = (!problems.is_empty()).then(|| problems.join("; "));
    let blocker = if record.mounted().count() < 2 {
        problem.clone()
    } else {
        let lacks_users = !secrets.contains_key(&Kind::Users);
        users_condition.as_ref().filter(|_| lacks_users).map(|it| it.message.clone())
    };
    let problem = problem.map(|message| ConditionState::no(reason::INVALID_SECRET, message));
    let condition = problem.or_else(|| progress.condition(&record)).or(warning);
    let summary = Summary::new(input, &record, condition, users_condition);
    let settings = Settings::new(&record.internal, Scope::Internal).ok();
    Ok(Decision { secrets, settings, blocker, started, progress, users, summary })
}

impl<'a> Transition<'a> {
    fn advance(&mut self) -> Result<(), tls::Error> {
        if self.was_confirmed {
            self.record.state.rollout = None;
            self.record.state.unconfirmed_cas.clear();
        }
        if self.take_request(RENEW_CERTIFICATES).is_some() {
            self.record.state.internal_profile.clear();
            self.record.state.client_profile.clear();
        }
        self.advance_internal()?;
        self.advance_clients()
    }

    fn spec(&self) -> Option<&'a crd::Tls> {
        self.input.cluster.spec.tls.as_ref()
    }

    /// Whether every pod has loaded the record, and this transition has not changed it yet.
    fn is_confirmed(&self) -> bool {
        self.was_confirmed && self.steps.is_empty()
    }

    /// Returns the token of a request that has not been handled yet, and marks it as handled.
    fn take_request(&mut self, annotation: &str) -> Option<&'a String> {
        let token = self.input.requests.get(annotation).filter(|token| !token.is_empty())?;
        let previous = self.record.state.handled.insert(annotation.to_owned(), token.clone());
        (previous.as_ref() != Some(token)).then_some(token)
    }
}
