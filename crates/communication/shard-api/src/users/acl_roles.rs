//! Pure. The roles of Valkey's ACL files: named rules, which a user gets as selectors.

use std::cell::Cell;
use std::collections::BTreeMap;

use resp::commands::{Rules, RulesBuilder};

/// How many bytes of rules the users of one file can get from roles. Each user has its own copy.
const MAX_GRANTED_BYTES: usize = 8 << 20;

/// The roles of a file. The default has none.
#[derive(Debug, Default)]
pub(super) struct AclRoles<'a> {
    /// The selectors of each role, and their size in bytes.
    roles: BTreeMap<&'a str, (Rules, usize)>,
    n_granted_bytes: Cell<usize>,
}

/// Why a user cannot get a role.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclRoleError {
    /// No valid line defines the role.
    #[error(
        "The specified ACL role does not exist; a user of the users file can have the roles that \
         valid lines of that file define, as in role NAME RULE..."
    )]
    Unknown,
    /// The users have too many rules from roles.
    #[error(
        "the rules that users get from roles are limited to {MAX_GRANTED_BYTES} bytes in total; \
         use fewer, wider patterns"
    )]
    TooLarge,
}

impl<'a> AclRoles<'a> {
    /// Adds a role, unless one has that name.
    pub(super) fn define(&mut self, name: &'a str, selectors: Rules) {
        let n_bytes = selectors.to_string().len();
        self.roles.entry(name).or_insert((selectors, n_bytes));
    }

    /// Adds the selectors of the roles in a list such as `reader,billing`.
    pub(super) fn grant(&self, list: &[u8], rules: &mut RulesBuilder) -> Result<(), AclRoleError> {
        for name in str::from_utf8(list).map_err(|_| AclRoleError::Unknown)?.split(',') {
            let (selectors, n_bytes) = self.roles.get(name).ok_or(AclRoleError::Unknown)?;
            let total = self.n_granted_bytes.get() + n_bytes;
            if total > MAX_GRANTED_BYTES {
                return Err(AclRoleError::TooLarge);
            }
            self.n_granted_bytes.set(total);
            rules.add_selectors(selectors);
        }
        Ok(())
    }
}

/// The list of a rule such as `role=reader,billing`.
pub(super) fn role_list(rule: &[u8]) -> Option<&[u8]> {
    let (keyword, list) = rule.split_at_checked("role=".len())?;
    keyword.eq_ignore_ascii_case(b"role=").then_some(list)
}

/// Whether a rule gives roles, or takes them away.
pub(super) fn is_role_rule(rule: &str) -> bool {
    role_list(rule.as_bytes()).is_some() || rule.eq_ignore_ascii_case("resetroles")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copies_of_roles_are_limited() {
        let mut roles = AclRoles::default();
        let selectors = Rules::parse(&format!("(~{})", "k".repeat(30_000))).expect("rules");
        let n_fitting = MAX_GRANTED_BYTES / selectors.to_string().len();
        roles.define("large", selectors);
        let grant = || roles.grant(b"large", &mut RulesBuilder::default());
        assert!((0..n_fitting).all(|_| grant().is_ok()));
        assert_eq!(grant(), Err(AclRoleError::TooLarge));
    }
}
