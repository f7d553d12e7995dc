//! Pure. Shortens the time limit of scripts that keep reaching it.
//!
//! Several applications may share a user, so a penalty spreads to the user's other scripts only as
//! more of them turn out to be at fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use router_protocol::RequestContext;
use router_protocol::workload::Culprit;

/// The CPU time of a script that has a penalty.
pub(super) const SHORT_LIMIT: Duration = Duration::from_millis(250);
/// How long calls fail at once after an overrun, however many of them are queued.
const PAUSE: Duration = Duration::from_secs(1);
/// A penalty ends after this long without an overrun.
const QUIET_TIME: Duration = Duration::from_mins(1);
/// After this long, the usual limit applies until the next overrun. Otherwise a script that needs
/// more than the short limit would never succeed again.
const TRIAL_INTERVAL: Duration = Duration::from_mins(10);
/// With this many scripts at fault, all scripts of the user get the short limit.
const SCRIPTS_TO_LIMIT_ALL: usize = 2;
/// With this many, as when each call has another text, the pause applies to all of them too.
const MAX_SCRIPTS: usize = 16;
/// The number of penalties that are reported.
const MAX_REPORTED: usize = 8;

/// How the next call of a script is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Usual,
    ShortLimit,
    Refused,
}

#[derive(Debug)]
struct Penalty {
    scripts: BTreeSet<String>,
    latest_script: String,
    trial_at: Duration,
    overrun_at: Duration,
    /// The client of the first overrun, whose retry may have less work. A second overrun ends that,
    /// as does another client's call of the script.
    spared_client: Option<u64>,
}

/// The penalties by user.
#[derive(Debug, Default)]
pub(super) struct Penalties(BTreeMap<u32, Penalty>);

impl Penalties {
    /// Decides on a call. The script's name and the time are needed only if its user has a penalty.
    pub(super) fn judge(
        &mut self,
        context: RequestContext,
        script: impl FnOnce() -> String,
        now: impl FnOnce() -> Duration,
    ) -> Verdict {
        let Some(penalty) = self.0.get_mut(&context.user) else { return Verdict::Usual };
        let now = now();
        let is_over = now >= penalty.trial_at.min(penalty.overrun_at + QUIET_TIME);
        if is_over || penalty.spared_client == Some(context.client) {
            return Verdict::Usual;
        }
        // The requests of unknown users may come from any application.
        let n_scripts = if context.user == 0 { 0 } else { penalty.scripts.len() };
        let is_at_fault = n_scripts >= MAX_SCRIPTS || penalty.scripts.contains(&script());
        penalty.spared_client.take_if(|_| is_at_fault);
        if is_at_fault && now < penalty.overrun_at + PAUSE {
            Verdict::Refused
        } else if is_at_fault || n_scripts >= SCRIPTS_TO_LIMIT_ALL {
            Verdict::ShortLimit
        } else {
            Verdict::Usual
        }
    }

    /// Records that a script has used up its time, or was killed. With `may_retry`, a first overrun
    /// does not affect its own client.
    pub(super) fn record(
        &mut self,
        context: RequestContext,
        script: String,
        may_retry: bool,
        now: Duration,
    ) {
        self.expire(now);
        let penalty = self.0.entry(context.user).or_insert_with(|| Penalty {
            scripts: BTreeSet::new(),
            latest_script: String::new(),
            trial_at: now,
            overrun_at: now,
            spared_client: None,
        });
        penalty.spared_client = (may_retry && penalty.scripts.is_empty()).then_some(context.client);
        if now >= penalty.trial_at {
            penalty.trial_at = now + TRIAL_INTERVAL;
        }
        penalty.overrun_at = now;
        if penalty.scripts.len() < MAX_SCRIPTS {
            penalty.scripts.insert(script.clone());
        }
        penalty.latest_script = script;
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, penalty| now < penalty.overrun_at + QUIET_TIME);
    }

    /// The users whose penalties spare nobody, each with the latest script.
    pub(super) fn culprits(&self) -> Vec<Culprit> {
        let repeated = self.0.iter().filter(|(_, penalty)| penalty.spared_client.is_none());
        let culprits = repeated
            .map(|(user, penalty)| Culprit { user: *user, request: penalty.latest_script.clone() });
        culprits.take(MAX_REPORTED).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Refused, ShortLimit, Usual};
    use super::*;

    const FIRST: RequestContext =
        RequestContext { user: 7, client: 1, ..RequestContext::anonymous(0) };
    const SECOND: RequestContext = RequestContext { client: 2, ..FIRST };

    fn judge(
        penalties: &mut Penalties,
        context: RequestContext,
        script: &str,
        now: Duration,
    ) -> Verdict {
        penalties.judge(context, || script.to_owned(), || now)
    }

    #[test]
    fn one_overrun_affects_only_its_script_and_spares_a_lone_retry() {
        let mut penalties = Penalties::default();
        penalties.record(FIRST, "a".into(), true, Duration::ZERO);
        assert_eq!(penalties.culprits(), []);
        for (context, script, now, verdict) in [
            (SECOND, "b", Duration::ZERO, Usual),
            (RequestContext { user: 8, client: 3, ..FIRST }, "a", Duration::ZERO, Usual),
            (FIRST, "a", Duration::ZERO, Usual),
            (SECOND, "a", Duration::ZERO, Refused),
            (FIRST, "a", Duration::ZERO, Refused),
            (SECOND, "a", PAUSE, ShortLimit),
            (SECOND, "a", QUIET_TIME, Usual),
        ] {
            let judged = judge(&mut penalties, context, script, now);
            assert_eq!(judged, verdict, "{context:?} {script} {now:?}");
        }
        assert_eq!(penalties.culprits(), [Culprit { user: 7, request: "a".into() }]);
    }

    #[test]
    fn a_penalty_spreads_with_the_number_of_scripts_at_fault() {
        let mut penalties = Penalties::default();
        for number in 1..=2 * MAX_SCRIPTS {
            penalties.record(FIRST, number.to_string(), true, Duration::ZERO);
            let expected = match number {
                ..SCRIPTS_TO_LIMIT_ALL => Usual,
                SCRIPTS_TO_LIMIT_ALL..MAX_SCRIPTS => ShortLimit,
                _ => Refused,
            };
            assert_eq!(judge(&mut penalties, SECOND, "other", Duration::ZERO), expected);
        }
        assert_eq!(penalties.0[&7].scripts.len(), MAX_SCRIPTS);
    }

    #[test]
    fn a_script_that_needs_more_than_the_short_limit_gets_the_usual_one_again() {
        let mut penalties = Penalties::default();
        let mut now = Duration::ZERO;
        while now < TRIAL_INTERVAL {
            penalties.record(FIRST, "a".into(), true, now);
            now += PAUSE;
            let expected = if now < TRIAL_INTERVAL { ShortLimit } else { Usual };
            assert_eq!(judge(&mut penalties, SECOND, "a", now), expected);
        }
        penalties.record(FIRST, "a".into(), true, now);
        assert_eq!(judge(&mut penalties, FIRST, "a", now), Refused, "there is only one trial");
    }

    #[test]
    fn a_killed_script_gets_no_retry_and_unknown_users_share_no_penalty() {
        let mut penalties = Penalties::default();
        let unknown = RequestContext::anonymous(0);
        for script in ["a", "b"] {
            penalties.record(unknown, script.into(), false, Duration::ZERO);
            assert_eq!(judge(&mut penalties, unknown, script, Duration::ZERO), Refused);
        }
        assert_eq!(judge(&mut penalties, unknown, "other", Duration::ZERO), Usual);
    }
}
