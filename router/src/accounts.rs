//! Shell. Authenticates clients against the single password and the users file.

use std::sync::Arc;

use resp::commands::Role;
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

    /// Whether the users file is unusable, so that the previous users are still in use.
    pub(crate) fn has_reload_failed(&self) -> bool {
        self.file.as_ref().is_some_and(UsersFile::has_reload_failed)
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

    /// The role that an authenticated user has under `users`, or `None` if they were removed.
    pub(crate) fn role_under(&self, users: &Users, user: &User) -> Option<Role> {
        if !user.is_listed {
            return Some(user.role);
        }
        // Rotating the single password ends with the removal of a temporary line for this user.
        let outlives_line =
            self.password.is_some() && user.name == DEFAULT_USER && user.role == Role::Admin;
        users.role(&user.name).or(outlives_line.then_some(Role::Admin))
    }
}
