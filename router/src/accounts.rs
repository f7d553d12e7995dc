//! Shell. Authenticates clients against the single password and the users file.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use resp::commands::{Rights, Role};
use resp::redis::{DEFAULT_USER, PasswordCheck, User};
use ring::{ClusterVersion, Feature, NeedsVersion};
use shard_api::{SecretFile, Users, UsersFile};

use crate::Config;

/// The credentials that a router accepts.
#[derive(Clone, Debug)]
pub(crate) struct Accounts {
    password: Option<SecretFile>,
    file: Option<UsersFile>,
    has_private_channels: bool,
}

/// Why confined users cannot log in until the upgrade is finalized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Premature {
    /// The previous release cannot confine them.
    Role(NeedsVersion),
    /// It cannot keep their channels private, also from what their scripts publish.
    PrivateChannels(NeedsVersion),
}

impl fmt::Display for Premature {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(why) => write!(formatter, "roles that name databases are {why}"),
            Self::PrivateChannels(why) => write!(
                formatter,
                "this user's private channels are {why}, or share the channels by setting \
                 spec.router.privateChannels or --private-channels to false"
            ),
        }
    }
}

impl Accounts {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            password: config.access.password.clone(),
            file: config.users.clone(),
            has_private_channels: config.options.private_channels,
        }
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

    /// The number of the first line whose user cannot log in until the upgrade is finalized.
    pub(crate) fn premature_line(&self, version: ClusterVersion) -> Option<(usize, Premature)> {
        self.users()?.first_confined_line().zip(self.check_confinement(version).err())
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
    pub(crate) fn check(
        &self,
        name: &[u8],
        password: &[u8],
        version: ClusterVersion,
    ) -> PasswordCheck {
        let single = self.password.as_ref().map(|single| single.check(name, password));
        match single.unwrap_or(PasswordCheck::Incorrect) {
            correct @ PasswordCheck::Correct(_) => correct,
            refusal => {
                let listed = self.users().and_then(|users| users.authenticate(name, password));
                let Some(user) = listed else { return refusal };
                match self.check_version(user.rights, version) {
                    Ok(()) => PasswordCheck::Correct(user),
                    Err(reason) => PasswordCheck::Refused(reason.to_string()),
                }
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
    pub(crate) fn rights_under(
        &self,
        users: &Users,
        user: &User,
        version: ClusterVersion,
    ) -> Option<Rights> {
        if !user.is_listed {
            return Some(user.rights);
        }
        // Rotating the single password ends with the removal of a temporary line for this user.
        let outlives_line =
            self.password.is_some() && user.name == DEFAULT_USER && user.rights.role == Role::Admin;
        let rights = users.rights(&user.name).or(outlives_line.then_some(user.rights));
        rights.filter(|rights| self.check_version(*rights, version).is_ok())
    }

    /// Only the user is refused, not the file, so that a router still starts and serves the others.
    fn check_version(&self, rights: Rights, version: ClusterVersion) -> Result<(), Premature> {
        if rights.is_confined() { self.check_confinement(version) } else { Ok(()) }
    }

    fn check_confinement(&self, version: ClusterVersion) -> Result<(), Premature> {
        version.require(Feature::ConfinedRoles).map_err(Premature::Role)?;
        if self.has_private_channels {
            version.require(Feature::Isolation).map_err(Premature::PrivateChannels)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts(has_private_channels: bool) -> Accounts {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "ops admin a\nshop write:1 b").unwrap();
        let file = Some(UsersFile::open(file.path().into()).unwrap());
        Accounts { password: None, file, has_private_channels }
    }

    #[test]
    fn only_confined_users_wait_for_the_finalization() {
        for (has_private_channels, old, new) in [
            (false, ClusterVersion::V0_3, ClusterVersion::V0_4),
            (true, ClusterVersion::V0_4, ClusterVersion::V0_5),
        ] {
            let accounts = accounts(has_private_channels);
            let users = accounts.users().unwrap();
            let shop = users.authenticate(b"shop", b"b").unwrap();

            assert!(matches!(accounts.check(b"ops", b"a", old), PasswordCheck::Correct(_)));
            assert!(matches!(accounts.check(b"shop", b"b", old), PasswordCheck::Refused(_)));
            assert_eq!(accounts.check(b"shop", b"a", old), PasswordCheck::Incorrect);
            assert_eq!(accounts.rights_under(&users, &shop, old), None);
            assert!(matches!(accounts.premature_line(old), Some((2, _))));

            assert_eq!(accounts.rights_under(&users, &shop, new), Some(shop.rights));
            assert_eq!(accounts.check(b"shop", b"b", new), PasswordCheck::Correct(shop));
            assert_eq!(accounts.premature_line(new), None);
        }
    }

    #[test]
    fn the_default_user_is_unknown_if_only_listed_users_can_log_in() {
        let names = || ["shop", "shpo", "default"].into_iter();
        assert_eq!(accounts(true).unknown(names()), ["shpo", "default"]);
        let open = Accounts { file: None, ..accounts(true) };
        assert_eq!(open.unknown(names()), ["shop", "shpo"]);
    }
}
