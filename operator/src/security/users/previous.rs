//! Pure. Routers of release 0.6.0 and earlier, which cannot report their users file, and cannot
//! read all of today's lines. The cluster version does not tell 0.6.0 from this release.

use crd::condition_reasons as reason;
use shard_api::Users;

use super::{Answer, State, routers};
use crate::condition::ConditionState;
use crate::observed::Activity;
use crate::security::Input;
use crate::security::rollout::{Lag, MAX_PROPAGATION, list};

/// Whether all routers are of this release. `assumed` holds until their answers tell.
pub(super) fn are_routers_current(input: Input<'_>, assumed: bool) -> bool {
    // On a lost node, a pod stays terminating for good.
    let live = routers(input).filter(|(peer, _)| peer.deadline.is_none_or(|it| input.now <= it));
    let answers = Vec::from_iter(live.map(|(_, answer)| answer));
    let are_all_current = answers.iter().all(|it| matches!(it, Some(Answer::Loaded(_))));
    names(input).is_none() && (assumed || are_all_current && !answers.is_empty())
}

/// Says why such a router must not get these users, with which it would not start.
pub(super) fn refusal(users: &Users) -> Option<String> {
    let line = users.first_line_unknown_to_previous()?;
    Some(format!(
        "line {line}: routers of release 0.6.0 cannot read it; it applies once only newer ones run"
    ))
}

/// The condition while the routers have yet to be asked for their release.
pub(super) fn inquiry(input: Input<'_>) -> Option<ConditionState> {
    let is_open = routers(input)
        .any(|(peer, answer)| answer.is_none() && matches!(peer.activity, Activity::Serving(_)));
    let message = "asking the routers whether they can read the users";
    (is_open && names(input).is_none()).then(|| ConditionState::no(reason::PROGRESSING, message))
}

/// The operator can try its own login on such a router. Other changes can only be waited for.
pub(super) fn lag(state: &State, accepts_login: bool) -> Option<Lag> {
    if state.login.next().is_some() && !accepts_login {
        return Some(Lag::Stale);
    }
    state.is_edited.then_some(Lag::Opaque)
}

/// The message of a true condition for the Secret `name`, if there are such routers.
pub(super) fn unconfirmed(input: Input<'_>, name: &str) -> Option<String> {
    Some(format!(
        "the routers were given the users in Secret {name}; those of an earlier release cannot \
         confirm that, and had {MAX_PROPAGATION} seconds to load each edit: {}",
        names(input)?
    ))
}

fn names(input: Input<'_>) -> Option<String> {
    let previous = routers(input).filter(|(_, it)| matches!(it, Some(Answer::Previous { .. })));
    list(previous.map(|(peer, _)| peer.name.clone()))
}
