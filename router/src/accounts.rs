//! Shell. Authenticates clients against the single password, the users file and the stored users.

mod directory;
mod lease;
mod stored;
mod throttle;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use resp::commands::{Rights, Role};
use resp::redis::{DEFAULT_USER, Origin, PasswordCheck, User};
use shard_api::{Account, NoPassword, SecretFile, UsersFile};
use tokio::time::{Instant, sleep};

use self::directory::BuiltinDefault;
pub(crate) use self::directory::Directory;
pub(crate) use self::stored::StoredUsers;
use self::throttle::Throttle;
use crate::Config;

/// How often a login has the stored users read, while the router has no lease on them.
const MAX_REFRESHES: usize = 4;

/// The credentials that a router accepts.
#[derive(Debug)]
pub(crate) struct Accounts {
    password: Option<SecretFile>,
    file: Option<UsersFile>,
    pub(crate) stored: StoredUsers,
    throttle: Mutex<Throttle>,
    trusts_certificates: bool,
}

/// An attempt to log in with a password.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    /// The client's address, without its port.
    pub(crate) host: &'a str,
    pub(crate) name: &'a [u8],
    pub(crate) password: &'a [u8],
    /// Whether the default user's password works under any name, as it does over HTTP.
    pub(crate) ignores_name: bool,
}

impl Accounts {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            password: config.access.password.clone(),
            file: config.users.clone(),
            stored: StoredUsers::new(config.users.as_ref().map(UsersFile::users).as_deref()),
            throttle: Mutex::default(),
            trusts_certificates: config.options.certificate_logins,
        }
    }

    /// Whether clients must authenticate. With an empty users file and no password, none can.
    pub(crate) const fn are_required(&self) -> bool {
        self.password.is_some() || self.file.is_some()
    }

    /// Whether a user may lack a password.
    pub(crate) fn no_password(&self) -> NoPassword {
        let file = self.file.as_ref().filter(|_| self.password.is_none());
        file.map_or(NoPassword::Refused, UsersFile::no_password)
    }

    /// The current users.
    pub(crate) fn directory(&self) -> Directory {
        let builtin_default = match (&self.password, &self.file) {
            (Some(_), _) => Some(BuiltinDefault::SinglePassword),
            (None, None) => Some(BuiltinDefault::Open),
            (None, Some(_)) => None,
        };
        let file = self.file.as_ref().map_or_else(|| self.stored.none(), UsersFile::users);
        Directory { file, builtin_default, ..self.stored.directory() }
    }

    /// The account of `default` with the single password, which is read anew for each use.
    pub(crate) fn default_with_password(&self, directory: &Directory) -> Option<Account> {
        let password = self.password.as_ref()?.read().ok()?;
        Some(directory.get(DEFAULT_USER)?.clone().with_password(&password))
    }

    /// Whether there can be other users than `default`.
    pub(crate) fn has_users(&self) -> bool {
        self.file.is_some() || self.stored.record().users.count() > 0
    }

    /// The names of the default user and of all others, by their IDs.
    pub(crate) fn names(&self) -> BTreeMap<u32, String> {
        let directory = self.directory();
        let names = directory.all().into_keys().chain([DEFAULT_USER]);
        names.map(|name| (User::id_of(name.as_bytes()), name.to_owned())).collect()
    }

    /// Whether the users file is unusable, so that the previous users are still in use.
    pub(crate) fn has_reload_failed(&self) -> bool {
        self.file.as_ref().is_some_and(UsersFile::has_reload_failed)
    }

    /// Whether the users file lacks users by mistake. Beside the single password, a file with only
    /// a comment is deliberate: the operator writes one for a cluster without users.
    pub(crate) fn are_users_missing(&self) -> bool {
        self.file.as_ref().map(UsersFile::users).is_some_and(|users| {
            users.is_blank() || (users.count() == 0 && self.password.is_none())
        })
    }

    /// Returns the names under which nobody can log in.
    pub(crate) fn unknown<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<String> {
        let directory = self.directory();
        names.filter(|name| directory.get(name).is_none()).map(str::to_owned).collect()
    }

    /// Returns `name` if it is a user's. Any other name must not be logged, because it may be a
    /// password in the wrong place.
    pub(crate) fn existing<'a>(&self, name: &'a [u8]) -> Option<&'a str> {
        let name = str::from_utf8(name).ok()?;
        (name == DEFAULT_USER || self.directory().get(name).is_some()).then_some(name)
    }

    /// Returns the user if the attempt succeeds without a wait. Otherwise, [`Self::check`] decides.
    pub(crate) fn accept_at_once(&self, attempt: Attempt<'_>) -> Option<User> {
        let user = self.existing(attempt.name);
        let is_free = self.throttle.lock().lets_pass(attempt.host, user, Instant::now());
        match is_free.then(|| self.compare(attempt))? {
            PasswordCheck::Correct(user) => Some(user),
            _ => None,
        }
    }

    /// Checks an attempt after the delay that earlier failures have earned. Before it refuses, it
    /// reads the stored users again, so a new one can log in at once through any router.
    pub(crate) async fn check(&self, attempt: Attempt<'_>) -> PasswordCheck {
        let user = self.existing(attempt.name);
        let delay = self.throttle.lock().start(attempt.host, user, Instant::now());
        sleep(delay).await;
        let mut outcome = self.compare(attempt);
        if !matches!(outcome, PasswordCheck::Correct(_)) {
            self.refresh(outcome == PasswordCheck::Unavailable || user.is_none()).await;
            outcome = self.compare(attempt);
        }
        match outcome {
            PasswordCheck::Correct(_) => self.throttle.lock().succeed(attempt.host, user),
            PasswordCheck::Incorrect
                if user.is_none() && (self.stored.are_unknown() || self.stored.lack_lease()) =>
            {
                return PasswordCheck::Unavailable;
            }
            _ => {}
        }
        outcome
    }

    /// Has the stored users read. For what `may_be_stored`, also waits a while for a lease on them.
    async fn refresh(&self, may_be_stored: bool) {
        for _ in 0..MAX_REFRESHES {
            self.stored.refresh().await;
            if !may_be_stored || !self.stored.lack_lease() {
                return;
            }
        }
    }

    fn compare(&self, attempt: Attempt<'_>) -> PasswordCheck {
        match self.compare_as(attempt.name, attempt.password) {
            PasswordCheck::Incorrect
                if attempt.ignores_name && self.may_be_default(attempt.name) =>
            {
                self.compare_as(DEFAULT_USER.as_bytes(), attempt.password)
            }
            outcome => outcome,
        }
    }

    /// A `default` without a password must not turn a failed login into a success, which would
    /// neither be delayed nor logged.
    fn may_be_default(&self, name: &[u8]) -> bool {
        match self.directory().get(DEFAULT_USER).filter(|it| it.needs_no_password()) {
            Some(default) => default.gives_anyone_access() && self.existing(name).is_none(),
            None => true,
        }
    }

    /// The single password is one more password of `default`, and gives that user's rights.
    fn compare_as(&self, name: &[u8], password: &[u8]) -> PasswordCheck {
        let single = self.password.as_ref().map(|single| single.check(name, password));
        let directory = self.directory();
        let (user, refusal) = match single.unwrap_or(PasswordCheck::Incorrect) {
            // An admin's connection outlives its line. A restricted one must not gain by that.
            correct @ PasswordCheck::Correct(_) => match directory.user(DEFAULT_USER) {
                Some(user) if user.rights.role() == Role::Admin => return correct,
                user => (user, PasswordCheck::Incorrect),
            },
            refusal => (directory.authenticate(name, password), refusal),
        };
        user.map_or(refusal, |user| self.admit(user, &directory))
    }

    /// Decides about a user who has proved who they are.
    fn admit(&self, user: User, directory: &Directory) -> PasswordCheck {
        match user.origin {
            Origin::Password => return PasswordCheck::Correct(user),
            Origin::Stored(_) if directory.lease.is_none() => return PasswordCheck::Unavailable,
            Origin::Stored(_) | Origin::File | Origin::Probe => {}
        }
        let is_guarded = self.no_password() == NoPassword::Refused;
        let open = directory.get(&user.name).filter(|it| is_guarded && it.needs_no_password());
        match self.stored.require_version().err().filter(|_| user.rights.has_own_rules()) {
            // Shards of the previous release would ignore the rules in scripts.
            Some(reason) => PasswordCheck::Refused(format!("users with ACL rules are {reason}")),
            None if open.is_some_and(Account::gives_anyone_access) => PasswordCheck::Incorrect,
            None if open.is_some() => {
                PasswordCheck::Correct(User { origin: Origin::Probe, ..user })
            }
            None => PasswordCheck::Correct(user),
        }
    }

    /// The user of a client that has sent no password: the one whom its certificate names, or else
    /// the default user if that needs none.
    pub(crate) async fn implicit_user(&self, certificate_name: Option<&str>) -> Option<User> {
        let certified =
            certificate_name.filter(|_| self.trusts_certificates && self.are_required());
        let named = || {
            // A certificate does not stand in for the single password.
            self.admitted(certified?).filter(|user| user.origin != Origin::Password)
        };
        if certified.is_some() && named().is_none()
            || self.has_anonymous_user() && self.anonymous_user().is_none()
        {
            self.refresh(certified.is_some()).await;
        }
        named().or_else(|| self.anonymous_user())
    }

    /// Whether anyone can act as this user.
    pub(crate) fn needs_no_password(&self, name: &str) -> bool {
        self.directory().get(name).is_some_and(Account::needs_no_password)
    }

    fn has_anonymous_user(&self) -> bool {
        self.file.is_some() && self.needs_no_password(DEFAULT_USER)
    }

    /// The default user, if that needs no password.
    pub(crate) fn anonymous_user(&self) -> Option<User> {
        self.has_anonymous_user().then(|| self.admitted(DEFAULT_USER))?
    }

    fn admitted(&self, name: &str) -> Option<User> {
        let directory = self.directory();
        match self.admit(directory.user(name)?, &directory) {
            PasswordCheck::Correct(user) => Some(user),
            _ => None,
        }
    }

    /// The current rights of an authenticated user, or `None` if they can no longer log in.
    pub(crate) fn rights_of(&self, user: &User) -> Option<Rights> {
        let now = self.admitted(&user.name)?;
        // Rotating the single password ends with the removal of a temporary line for an admin.
        let outlives_line = (user.origin, now.origin) == (Origin::File, Origin::Password)
            && user.rights.role() == Role::Admin
            && self.directory().file.get(DEFAULT_USER).is_none();
        let is_same = user.origin == now.origin || user.origin == Origin::Password || outlives_line;
        is_same.then_some(now.rights)
    }
}

#[cfg(test)]
mod tests {
    use ring::ClusterVersion;

    use super::*;
    use crate::Source;

    fn accounts(users: &str) -> Accounts {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, users).unwrap();
        let users = Some(UsersFile::open(file.path().into(), NoPassword::Refused).unwrap());
        let address = "127.0.0.1:0".parse().unwrap();
        let config = Config::new(address, address, Source::Coordinator(String::new()));
        Accounts::new(&Config { users, ..config })
    }

    #[test]
    fn the_default_user_is_unknown_if_only_listed_users_can_log_in() {
        let names = || ["shop", "shpo", "default"].into_iter();
        let accounts = accounts("ops admin a\nshop write:1 b");
        assert_eq!(accounts.unknown(names()), ["shpo", "default"]);
        let open = Accounts { file: None, ..accounts };
        assert_eq!(open.unknown(names()), ["shop", "shpo"]);
    }

    #[test]
    fn a_user_with_rules_waits_for_finalization() {
        let accounts = accounts("ops admin a\nuser shop on >b ~shop:* +@all");
        accounts.stored.set_version(ClusterVersion::V0_5);
        assert!(matches!(accounts.compare_as(b"ops", b"a"), PasswordCheck::Correct(_)));
        assert_eq!(accounts.compare_as(b"shop", b"a"), PasswordCheck::Incorrect);
        let refusal = accounts.compare_as(b"shop", b"b");
        assert!(matches!(refusal, PasswordCheck::Refused(text) if text.contains("finalized")));
        accounts.stored.set_version(ClusterVersion::V0_6);
        assert!(matches!(accounts.compare_as(b"shop", b"b"), PasswordCheck::Correct(_)));
    }
}
