//! Shell. Authenticates clients against the single password and the users file.

use std::collections::BTreeMap;
use std::sync::Arc;

use resp::commands::{Rights, Role};
use resp::redis::{DEFAULT_USER, PasswordCheck, User};
use shard_api::{SecretFile, Users, UsersFile};

use crate::Config;

/// The credentials that a router accepts.
#[derive(Clone, Debug)]
pub(crate) struct Accounts {
    password: Option<SecretFile>,
    file: Option<UsersFile>,
}

impl Accounts {
    pub(crate) fn new(config: &Config) -> Self {
        Self { password: config.access.password.clone(), file: config.users.clone() }
    }

    /// Whether clients must authenticate. With an empty users file and no password, none can.
    pub(crate) const fn are_required(&self) -> bool {
        self.password.is_some() || self.file.is_some()
    }

    /// The current contents of the users file, if there is one.
    pub(crate) fn users(&self) -> Option<Arc<Users>> {
        self.file.as_ref().map(UsersFile::users)
    }

    /// The names of the default user and of all listed ones, by their IDs.
    pub(crate) fn names(&self) -> BTreeMap<u32, String> {
        let users = self.users().unwrap_or_default();
        let names = users.logins().map(|(name, _)| name).chain([DEFAULT_USER.to_owned()]);
        names.map(|name| (User::id_of(name.as_bytes()), name)).collect()
    }

    /// Whether the users file is unusable, so that the previous users are still in use.
    pub(crate) fn has_reload_failed(&self) -> bool {
        self.file.as_ref().is_some_and(UsersFile::has_reload_failed)
    }

    /// Whether the users file lacks users by mistake. Beside the single password, a file with only
    /// a comment is deliberate: the operator writes one for a cluster without users.
    pub(crate) fn are_users_missing(&self) -> bool {
        self.users().is_some_and(|users| {
            users.is_blank() || (users.count() == 0 && self.password.is_none())
        })
    }

    /// Returns the names under which nobody can log in.
    pub(crate) fn unknown<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<String> {
        let users = self.users().unwrap_or_default();
        let has_default = self.password.is_some() || self.file.is_none();
        let exists =
            |name: &str| users.role(name).is_some() || (has_default && name == DEFAULT_USER);
        names.filter(|name| !exists(name)).map(str::to_owned).collect()
    }

    /// Checks a name and password. The single password takes precedence over a line for the
    /// default user, so that it always has the role admin.
    pub(crate) fn check(&self, name: &[u8], password: &[u8]) -> PasswordCheck {
        let single = self.password.as_ref().map(|single| single.check(name, password));
        match single.unwrap_or(PasswordCheck::Incorrect) {
            correct @ PasswordCheck::Correct(_) => correct,
            refusal => {
                let listed = self.users().and_then(|users| users.authenticate(name, password));
                listed.map_or(refusal, PasswordCheck::Correct)
            }
        }
    }

    /// Returns `name` if it is a user's. Any other name must not be logged, because it may be a
    /// password in the wrong place.
    pub(crate) fn existing<'a>(&self, name: &'a [u8]) -> Option<&'a str> {
        let name = std::str::from_utf8(name).ok()?;
        let is_listed = self.users().is_some_and(|users| users.role(name).is_some());
        (is_listed || name == DEFAULT_USER).then_some(name)
    }

    /// The rights of an authenticated user under `users`, or `None` if they can no longer log in.
    pub(crate) fn rights_under(&self, users: &Users, user: &User) -> Option<Rights> {
        if !user.is_listed {
            return Some(user.rights);
        }
        // Rotating the single password ends with the removal of a temporary line for this user.
        let outlives_line =
            self.password.is_some() && user.name == DEFAULT_USER && user.rights.role == Role::Admin;
        users.rights(&user.name).or(outlives_line.then_some(user.rights))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts() -> Accounts {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "ops admin a\nshop write:1 b").unwrap();
        let file = Some(UsersFile::open(file.path().into()).unwrap());
        Accounts { password: None, file }
    }

    #[test]
    fn the_default_user_is_unknown_if_only_listed_users_can_log_in() {
        let names = || ["shop", "shpo", "default"].into_iter();
        assert_eq!(accounts().unknown(names()), ["shpo", "default"]);
        let open = Accounts { file: None, ..accounts() };
        assert_eq!(open.unknown(names()), ["shop", "shpo"]);
    }
}
