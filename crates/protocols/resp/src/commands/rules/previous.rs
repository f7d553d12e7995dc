//! Pure. The rules that release 0.6.0 can parse.

use ring::DatabaseSet;

use super::Rules;
use crate::commands::missing::is_recent;

impl Rules {
    /// Prints the rules without their selectors, and without the names that release 0.6.0 refuses.
    /// It has none of those commands, so the result allows no command that these rules forbid.
    pub fn for_previous_release(&self) -> String {
        let root = self.root().to_string();
        Vec::from_iter(root.split(' ').filter(|rule| !Self::is_new_rule(rule))).join(" ")
    }

    /// Whether release 0.6.0 refuses this word of valid rules.
    pub fn is_new_rule(rule: &str) -> bool {
        let rule = rule.to_ascii_lowercase();
        rule.starts_with('(')
            || rule.strip_prefix(['+', '-']).is_some_and(is_recent)
            || rule
                .strip_prefix("db=")
                .is_some_and(|it| DatabaseSet::parse(it.as_bytes()).is_none())
    }
}
