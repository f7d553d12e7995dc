//! Pure. The one record of each user, which logins use and the ACL commands print.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use resp::redis::{DEFAULT_USER, Origin, User};
use shard_api::{Account, Users};

use super::lease::LeaseNumber;

/// What makes `default` an admin, unless the file has a line that turns that user on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BuiltinDefault {
    /// The cluster requires no login.
    Open,
    SinglePassword,
}

/// The users at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    pub(crate) file: Arc<Users>,
    pub(crate) stored: Arc<Users>,
    /// The names that have got a line in the file. Their stored users are about to be deleted.
    pub(crate) replaced: Arc<BTreeSet<String>>,
    /// `None` while the router may not serve stored users.
    pub(crate) lease: Option<LeaseNumber>,
    pub(super) builtin_default: Option<BuiltinDefault>,
}

impl BuiltinDefault {
    fn account(self) -> &'static Account {
        static ACCOUNTS: LazyLock<[Account; 2]> =
            LazyLock::new(|| [true, false].map(Account::administrator));
        let [open, closed] = &*ACCOUNTS;
        if self == Self::Open { open } else { closed }
    }
}

impl Directory {
    /// Whether this is known to have the same users as `other`, without comparing them.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file)
            && Arc::ptr_eq(&self.stored, &other.stored)
            && self.lease == other.lease
    }

    /// The account of this name, and where it is defined.
    pub(super) fn find(&self, name: &str) -> Option<(&Account, Origin)> {
        let line = self.file.get(name);
        if let Some(builtin) = self.builtin_default
            && name == DEFAULT_USER
            && !line.is_some_and(Account::is_on)
        {
            return Some((builtin.account(), Origin::Password));
        }
        let stored = || self.stored.get(name).filter(|_| !self.replaced.contains(name));
        let origin = Origin::Stored(self.lease.unwrap_or_default());
        line.map(|it| (it, Origin::File)).or_else(|| Some((stored()?, origin)))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Account> {
        self.find(name).map(|(account, _)| account)
    }

    /// The user with this name, unless they are off.
    pub(super) fn user(&self, name: &str) -> Option<User> {
        let (account, origin) = self.find(name).filter(|(account, _)| account.is_on())?;
        let (id, rights) = (User::id_of(name.as_bytes()), account.rights().clone());
        Some(User { name: name.to_owned().into(), id, rights, origin })
    }

    /// Like [`Self::user`], if `password` is in their account.
    pub(super) fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<User> {
        let found = str::from_utf8(name).ok().and_then(|name| self.find(name));
        match found {
            Some((_, origin @ Origin::Stored(_))) => {
                self.stored.authenticate(name, password, origin)
            }
            // The file has no other user of this name who is on.
            _ => self.file.authenticate(name, password, Origin::File),
        }
    }

    /// All users, in the order of their names.
    pub(crate) fn all(&self) -> BTreeMap<&str, &Account> {
        let names = self.stored.iter().chain(self.file.iter()).map(|(name, _)| name);
        names.chain([DEFAULT_USER]).filter_map(|name| Some((name, self.get(name)?))).collect()
    }
}
