//! Pure. The limits on the connections of users, and their syntax.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use resp::redis::User;
use serde::{Deserialize, Serialize};

/// How many connections a user may have to one router, written as `100,shop=500`. A figure without
/// a name applies to each user who is neither named nor an admin. 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct UserLimits {
    others: usize,
    named: BTreeMap<String, usize>,
}

/// The text is not a list of [`UserLimits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidUserLimits;

impl fmt::Display for InvalidUserLimits {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("expected a number, NAME=NUMBER, or a list such as 100,shop=500")
    }
}

impl std::error::Error for InvalidUserLimits {}

impl UserLimits {
    /// The limit of this user, if there is one.
    pub fn of(&self, user: &User) -> Option<usize> {
        let general = (!user.rights.is_unrestricted()).then_some(self.others);
        self.named.get(&*user.name).copied().or(general).filter(|limit| *limit > 0)
    }

    /// The users that have a figure of their own.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.named.keys().map(String::as_str)
    }
}

impl FromStr for UserLimits {
    type Err = InvalidUserLimits;

    fn from_str(text: &str) -> Result<Self, InvalidUserLimits> {
        let number = |word: &str| word.trim().parse::<usize>().map_err(|_| InvalidUserLimits);
        let mut limits = Self::default();
        for item in text.split(',') {
            match item.trim().rsplit_once('=') {
                None => limits.others = number(item)?,
                Some(("", _)) => return Err(InvalidUserLimits),
                Some((name, limit)) => {
                    limits.named.insert(name.trim().to_owned(), number(limit)?);
                }
            }
        }
        Ok(limits)
    }
}

impl From<UserLimits> for String {
    fn from(limits: UserLimits) -> Self {
        let named = limits.named.iter().map(|(name, limit)| format!("{name}={limit}"));
        std::iter::once(limits.others.to_string()).chain(named).collect::<Vec<_>>().join(",")
    }
}

impl TryFrom<String> for UserLimits {
    type Error = InvalidUserLimits;

    fn try_from(text: String) -> Result<Self, InvalidUserLimits> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use resp::commands::{Rights, Role};

    use super::*;

    #[test]
    fn a_name_overrides_the_general_limit_which_spares_admins() {
        let limits: UserLimits = "shop=500, 100,free=0,a=b=7".parse().unwrap();
        for (name, role, expected) in [
            ("shop", Role::Write, Some(500)),
            ("blog", Role::Read, Some(100)),
            ("free", Role::Write, None),
            ("ops", Role::Admin, None),
            ("a=b", Role::Admin, Some(7)),
        ] {
            let user = User { name: name.into(), rights: Rights::of(role), ..User::default() };
            assert_eq!(limits.of(&user), expected, "{name}");
        }
        assert_eq!(String::from(limits), "100,a=b=7,free=0,shop=500");
        for text in ["", "shop", "=1", "shop=-1", "1,"] {
            assert_eq!(text.parse::<UserLimits>(), Err(InvalidUserLimits), "{text}");
        }
    }
}
