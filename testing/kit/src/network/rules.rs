//! Pure. Rules that describe network faults between the processes of a cluster.

use std::fmt;
use std::time::Duration;

/// A process of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// The named shard or replica.
    Shard(String),
    /// The named host process, which supervises replicas.
    Host(String),
    /// The router. A rule applies to all routers of a profile.
    Router,
    /// The supervisor, which runs the coordinator.
    Coordinator,
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shard(name) => f.write_str(name),
            Self::Host(name) => write!(f, "host {name}"),
            Self::Router => f.write_str("router"),
            Self::Coordinator => f.write_str("coordinator"),
        }
    }
}

/// What a rule does to traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Bytes are held until the rule is lifted, and then delivered.
    Hold,
    /// Bytes are delayed.
    Delay(Duration),
    /// Bandwidth is limited to this many bytes per second.
    Throttle(u32),
    /// Existing and new connections are closed.
    Reset,
    /// The receiver loses the connection without the sender noticing.
    HalfOpen,
}

/// An effect on the traffic from one process to another. `None` matches any process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The sender.
    pub from: Option<Party>,
    /// The receiver.
    pub to: Option<Party>,
    /// What happens to the traffic.
    pub effect: Effect,
}

/// The active rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules(pub Vec<Rule>);

impl Rules {
    /// Returns the effect of the first rule that matches.
    pub(super) fn effect(&self, from: &Party, to: &Party) -> Option<Effect> {
        let selects =
            |filter: &Option<Party>, party| filter.as_ref().is_none_or(|one| one == party);
        let is_match = |rule: &&Rule| selects(&rule.from, from) && selects(&rule.to, to);
        self.0.iter().find(is_match).map(|rule| rule.effect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_directional_and_the_first_match_wins() {
        let shard = |name: &str| Party::Shard(name.to_owned());
        let rule = |to, effect| Rule { from: Some(shard("kv-1")), to, effect };
        let rules = Rules(vec![rule(Some(Party::Router), Effect::Reset), rule(None, Effect::Hold)]);
        assert_eq!(rules.effect(&shard("kv-1"), &Party::Router), Some(Effect::Reset));
        assert_eq!(rules.effect(&shard("kv-1"), &shard("kv-0")), Some(Effect::Hold));
        assert_eq!(rules.effect(&Party::Router, &shard("kv-1")), None);
        assert_eq!(rules.effect(&shard("kv-0"), &Party::Router), None);
    }
}
