//! Pure. What a broken network does to the bytes between two processes of a cluster.

use std::fmt;
use std::time::Duration;

/// A process of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// The server of that name.
    Server(String),
    /// The process of a host, while it runs replicas.
    Host(String),
    /// The router.
    Router,
    /// The coordinator, which is the supervisor.
    Coordinator,
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(name) => f.write_str(name),
            Self::Host(name) => write!(f, "host {name}"),
            Self::Router => f.write_str("router"),
            Self::Coordinator => f.write_str("coordinator"),
        }
    }
}

/// What happens to bytes on their way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// They wait for the end of the rule, and then arrive.
    Hold,
    /// They arrive later.
    Delay(Duration),
    /// So many arrive in a second.
    Throttle(u32),
    /// Connections are broken, and new ones too.
    Reset,
    /// The receiver has lost the connection, and the sender hears nothing of that.
    HalfOpen,
}

/// What happens to bytes of one to another; each is anybody where none is named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) from: Option<Party>,
    pub(crate) to: Option<Party>,
    pub(crate) effect: Effect,
}

/// All rules that hold at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules(pub(crate) Vec<Rule>);

impl Rules {
    /// What happens to bytes from one to another: the first rule that fits.
    pub(super) fn effect(&self, from: &Party, to: &Party) -> Option<Effect> {
        let means = |whom: &Option<Party>, party| whom.as_ref().is_none_or(|one| one == party);
        let fits = |rule: &&Rule| means(&rule.from, from) && means(&rule.to, to);
        self.0.iter().find(fits).map(|rule| rule.effect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_way_is_one_way_and_the_first_rule_counts() {
        let server = |name: &str| Party::Server(name.to_owned());
        let rule = |to, effect| Rule { from: Some(server("kv-1")), to, effect };
        let rules = Rules(vec![rule(Some(Party::Router), Effect::Reset), rule(None, Effect::Hold)]);
        assert_eq!(rules.effect(&server("kv-1"), &Party::Router), Some(Effect::Reset));
        assert_eq!(rules.effect(&server("kv-1"), &server("kv-0")), Some(Effect::Hold));
        assert_eq!(rules.effect(&Party::Router, &server("kv-1")), None);
        assert_eq!(rules.effect(&server("kv-0"), &Party::Router), None);
    }
}
