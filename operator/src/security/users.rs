//! Pure. The routers' copy of the users: a file that they can parse, followed by the operator's own
//! login. Its [`State`] is in the same Secret, so each transition is one atomic write.

mod file;
mod login;
mod previous;

use std::collections::BTreeMap;

use crd::condition_reasons as reason;
use crd::names::Component;
use serde::{Deserialize, Serialize};
use shard_api::{Secret, users_digest};

use self::file::NO_USERS;
use self::login::Login;
use super::rollout::{Lag, MAX_PROPAGATION, Progress, list};
use super::{Data, Input, Kind, Secrets};
use crate::build::USERS;
use crate::condition::ConditionState;
use crate::observed::{Activity, Peer};

/// The key of the [`State`]. Routers do not mount it.
const STATE: &str = "state.json";

/// What a router has said about its users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// It has loaded the file with this digest, or has no file.
    Loaded(Option<String>),
    /// It is of release 0.6.0 or earlier, and cannot tell.
    Previous {
        /// Whether it accepts the operator's [next password](FollowUp::next_password).
        accepts_login: bool,
    },
    /// It was asked in vain.
    Unreachable,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct State {
    /// When the file last changed, in Unix seconds, until every router has confirmed it.
    since: Option<i64>,
    /// Whether that change concerns more than the operator's login.
    is_edited: bool,
    /// Whether all routers were of this release when they last answered.
    are_routers_current: bool,
    login: Login,
}

/// The decision about the users.
#[derive(Default)]
pub(super) struct Outcome {
    /// The contents of the copy, unless it is to stay as it is.
    pub(super) copy: Option<Data>,
    /// The condition `Users`.
    pub(super) condition: Option<ConditionState>,
    pub(super) follow_up: FollowUp,
}

/// What is left to do once the copy has been written.
#[derive(Default)]
pub(crate) struct FollowUp {
    pub(crate) progress: Progress,
    /// The operator's password that waits for the routers.
    pub(crate) next_password: Option<Secret>,
    /// Whether the cluster has users, or is still getting rid of them.
    pub(crate) is_active: bool,
}

/// The password with which Jobs log in as [the operator's user](crd::names::OPERATOR_USER). The
/// routers have loaded it.
pub(crate) fn operator_password(secrets: &Secrets) -> Option<Secret> {
    State::read(secrets.get(&Kind::Users)).login.current()
}

pub(super) fn decide(input: Input<'_>) -> Outcome {
    let stored = input.stored.get(&Kind::Users);
    let Some(auth) = &input.cluster.spec.auth else {
        // Routers with the previous template need the users until they have been replaced.
        let name = Kind::Users.name(input.cluster.names());
        let is_mounted = input.peers.iter().any(|peer| peer.secrets.contains(&name));
        let copy = (stored.is_some() && !is_mounted).then(|| contents(NO_USERS.to_vec(), None));
        return Outcome { copy, ..Outcome::default() };
    };
    let stored = stored.or(input.remembered_users);
    let mut state = State::read(stored);
    let old_file = stored.and_then(|it| it.get(USERS)).map(Vec::as_slice);
    let old_users = old_file.map(|it| state.login.strip_from(it));
    state.are_routers_current =
        previous::are_routers_current(input, state.are_routers_current || stored.is_none());
    let name = auth.users_secret.as_deref();
    let (users, problem) = match name {
        Some(name) => file::select(input, name, old_users, state.are_routers_current),
        None => (Some(NO_USERS.to_vec()), None),
    };
    let Some(users) = users else { return Outcome { condition: problem, ..Outcome::default() } };

    state.login.prepare(input, name.is_some() && file::can_take_login(&users));
    let file = state.login.append_to(&users);
    // Answers from before a change cannot confirm it.
    let (none, mut answers) = (BTreeMap::new(), input.user_answers);
    if old_file != Some(&file) && (old_file.is_some() || name.is_some()) {
        (state.since, answers) = (Some(input.now), &none);
        state.is_edited |= old_users != Some(state.login.strip_from(&file));
    }
    if name.is_none() && state.since.is_none() && state.login.is_absent() {
        return Outcome { copy: Some(contents(file, None)), ..Outcome::default() };
    }
    let input = Input { user_answers: answers, ..input };
    let progress = state.progress(input, &users_digest(&file));
    if progress.waiting.iter().all(|(peer, lag)| !delays_login(input, &progress, peer, *lag)) {
        state.login.confirm(name.is_some(), input.now);
    }
    if progress.waiting.is_empty() {
        (state.since, state.is_edited) = (None, false);
    }
    Outcome {
        condition: condition(input, name, problem, &progress),
        follow_up: FollowUp { progress, next_password: state.login.next(), is_active: true },
        copy: Some(contents(file, Some(&state))),
    }
}

fn contents(file: Vec<u8>, state: Option<&State>) -> Data {
    let state = state.map(|it| (STATE.to_owned(), serde_json::to_vec(it).unwrap_or_default()));
    [(USERS.to_owned(), file)].into_iter().chain(state).collect()
}

fn routers<'a>(input: Input<'a>) -> impl Iterator<Item = (&'a Peer, Option<&'a Answer>)> {
    let may_run =
        |it: &&Peer| it.component == Component::Router && it.activity != Activity::Failing;
    input.peers.iter().filter(may_run).map(move |peer| (peer, input.user_answers.get(&peer.uid)))
}

impl State {
    fn read(copy: Option<&Data>) -> Self {
        let state = copy.and_then(|it| serde_json::from_slice::<Self>(it.get(STATE)?).ok());
        state.filter(|it| it.login.is_valid()).unwrap_or_default()
    }

    /// How far the routers have come in loading the file with this digest.
    fn progress(&self, input: Input<'_>, digest: &str) -> Progress {
        let is_recent = self.since.is_some_and(|it| input.now < it + MAX_PROPAGATION);
        let lags = routers(input).filter_map(|(peer, answer)| {
            let lag = match answer {
                _ if peer.activity == Activity::Opaque => Lag::Opaque,
                None | Some(Answer::Unreachable) => Lag::Silent,
                Some(Answer::Loaded(loaded)) if loaded.as_deref() == Some(digest) => return None,
                Some(Answer::Loaded(_)) => Lag::Stale,
                Some(Answer::Previous { accepts_login }) => previous::lag(self, *accepts_login)?,
            };
            Some((peer, lag))
        });
        let mut progress = Progress::new(lags, self.since.is_some(), is_recent, input.now);
        progress.is_recent &= !progress.waiting.is_empty();
        progress
    }
}

/// Whether Jobs could reach this lagging router, and find that it lacks the next password. One on a
/// lost node must not keep them from logging in for good.
fn delays_login(input: Input<'_>, progress: &Progress, peer: &Peer, lag: Lag) -> bool {
    match input.user_answers.get(&peer.uid) {
        Some(Answer::Unreachable) => progress.is_recent,
        Some(Answer::Previous { .. }) => lag == Lag::Stale,
        Some(Answer::Loaded(_)) | None => true,
    }
}

/// `name` is that of the Secret with the users, and `problem` says what is wrong with it.
fn condition(
    input: Input<'_>,
    name: Option<&str>,
    problem: Option<ConditionState>,
    progress: &Progress,
) -> Option<ConditionState> {
    let lagging = list(progress.waiting.iter().map(|(Peer { name, activity, .. }, lag)| {
        match (lag, activity) {
            (Lag::Stale, _) => name.clone(),
            (Lag::Silent, _) => format!("{name} (no answer yet)"),
            (Lag::Opaque, Activity::Serving(_)) => format!("{name} (earlier release)"),
            (Lag::Opaque, _) => format!("{name} (starting)"),
        }
    }));
    let waiting = lagging.map(|pods| format!("waiting for {pods} to load the current users"));
    if let Some(mut problem) = problem {
        // Each new message causes a warning, so the usual delay is left out.
        problem.message.extend(waiting.filter(|_| !progress.is_recent).map(|it| format!("; {it}")));
        return Some(problem);
    }
    if let Some(waiting) = waiting {
        return Some(ConditionState::no(reason::PROGRESSING, waiting));
    }
    let message = previous::unconfirmed(input, name?)
        .unwrap_or(format!("every running router has loaded the users in Secret {}", name?));
    Some(ConditionState::yes(reason::USERS_ACCEPTED, message))
}
