//! Pure. One user's passwords and rights, and the ACL rules that change them.

use std::fmt::{self, Write as _};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use resp::commands::{Rights, Role, RuleError, Rules};
use sha2::{Digest as _, Sha256};
use subtle::{Choice, ConstantTimeEq as _};

use super::acl_roles::{AclRoleError, AclRoles, role_list};
use crate::secret::Secret;

/// The maximum number of passwords of one user.
const MAX_PASSWORDS: usize = 64;

/// The SHA-256 of a password. `Debug` hides it, because a weak password can be found from it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Digest([u8; 32]);

/// Whether a user may lack a password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NoPassword {
    /// The rule `nopass` is invalid for a user who is on, and can see or change anything.
    #[default]
    Refused,
    /// The cluster's owner has opted out of logins.
    Allowed,
}

/// A user's passwords and rights. The default is that of a new user in Redis: off, and no rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub(super) rights: Rights,
    pub(super) first_database: Option<u8>,
    is_on: bool,
    accepts_any_password: bool,
    digests: Vec<Digest>,
    /// The last password, if that was given in clear text.
    pub(super) secret: Option<Secret>,
}

/// Why the rules of a user are invalid. It never quotes a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccountError {
    /// A rule for commands, keys or channels is invalid.
    #[error(transparent)]
    Rule(#[from] RuleError),
    /// A role of Valkey's ACL files cannot be given.
    #[error(transparent)]
    Role(#[from] AclRoleError),
    /// A hash is malformed.
    #[error(
        "The password hash must be exactly 64 hexadecimal characters; a comment needs its own line"
    )]
    Hash,
    /// A rule removes a password that the user does not have.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// The user has too many passwords.
    #[error("a user can have at most {MAX_PASSWORDS} passwords; remove old ones with resetpass")]
    TooManyPasswords,
    /// The user has access, and could log in without a password.
    #[error(
        "nopass would let anyone log in, so it is for users without keys and channels whose \
         commands reveal and change nothing, such as PING; give the user a password or the rule \
         off, or outside Kubernetes accept that with --no-password"
    )]
    NoPassword,
}

/// Whether a word is a rule that adds or removes a password, in clear text or as a hash.
pub const fn is_password_rule(word: &[u8]) -> bool {
    matches!(word, [b'>' | b'<' | b'#' | b'!', ..])
}

impl NoPassword {
    /// The choice of an owner who has or has not passed `--no-password`.
    pub const fn allowed_if(has_opted_out: bool) -> Self {
        if has_opted_out { Self::Allowed } else { Self::Refused }
    }
}

impl Digest {
    pub(super) fn of(password: &[u8]) -> Self {
        Self(Sha256::digest(password).into())
    }

    fn parse(digits: &[u8]) -> Result<Self, AccountError> {
        let bytes = HEXLOWER_PERMISSIVE.decode(digits).map_err(|_| AccountError::Hash)?;
        bytes.try_into().map(Self).map_err(|_| AccountError::Hash)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Digest(..)")
    }
}

impl Default for Account {
    fn default() -> Self {
        Self {
            rights: Rights::with_rules(Rules::default()),
            first_database: None,
            is_on: false,
            accepts_any_password: false,
            digests: Vec::new(),
            secret: None,
        }
    }
}

impl Account {
    /// A user with the role `admin`, who accepts either any password or none.
    pub fn administrator(accepts_any_password: bool) -> Self {
        Self {
            rights: Rights::of(Role::Admin),
            is_on: true,
            accepts_any_password,
            ..Self::default()
        }
    }

    /// Returns this account with one more password.
    #[must_use]
    pub fn with_password(mut self, password: &Secret) -> Self {
        let digest = Digest::of(password.reveal());
        self.digests.extend(Some(digest).filter(|it| !self.digests.contains(it)));
        self
    }

    /// A user with a role, and with passwords in clear text.
    pub(super) fn with_role(
        rights: Rights,
        first_database: Option<u8>,
        passwords: [Secret; 2],
    ) -> Self {
        let mut digests = Vec::from_iter(passwords.iter().map(|it| Digest::of(it.reveal())));
        digests.dedup();
        let [_, last] = passwords;
        let secret = Some(last);
        Self { rights, first_database, is_on: true, accepts_any_password: false, digests, secret }
    }

    /// Returns the account that results from these rules of Redis' ACLs.
    ///
    /// # Errors
    /// Fails at the first invalid rule.
    pub fn with_rules<'a>(
        self,
        words: impl IntoIterator<Item = &'a [u8]>,
        no_password: NoPassword,
    ) -> Result<Self, AccountError> {
        self.with_rules_and_roles(words, &AclRoles::default(), no_password)
    }

    /// Like [`Self::with_rules`], in a file that defines these roles.
    pub(super) fn with_rules_and_roles<'a>(
        mut self,
        words: impl IntoIterator<Item = &'a [u8]>,
        roles: &AclRoles<'_>,
        no_password: NoPassword,
    ) -> Result<Self, AccountError> {
        let (mut rules, mut own_roles) = (self.rights.rules().to_builder(), None);
        for word in words {
            let is = |keyword: &str| word.eq_ignore_ascii_case(keyword.as_bytes());
            let text = || str::from_utf8(word).map_err(|_| RuleError::Syntax);
            match word {
                [] => {}
                _ if rules.is_in_selector() => rules.apply(text()?)?,
                [b'>', password @ ..] => {
                    self.add(Digest::of(password), Secret::new(password).ok())?;
                }
                [b'#', digits @ ..] => self.add(Digest::parse(digits)?, None)?,
                [b'<', password @ ..] => self.remove(Digest::of(password))?,
                [b'!', digits @ ..] => self.remove(Digest::parse(digits)?)?,
                _ if is("on") || is("off") => self.is_on = is("on"),
                _ if is("nopass") || is("resetpass") => {
                    (self.digests, self.secret) = (Vec::new(), None);
                    self.accepts_any_password = is("nopass");
                }
                _ if is("reset") => (self, rules, own_roles) = Default::default(),
                _ if is("resetroles") => own_roles = None,
                _ if let Some(list) = role_list(word) => own_roles = Some(list),
                _ => rules.apply(text()?)?,
            }
        }
        own_roles.map_or(Ok(()), |list| roles.grant(list, &mut rules))?;
        let rights = Rights::with_rules(rules.finish()?);
        let first_database = rights.databases().and_then(|own| own.iter().next());
        let account = Self { rights, first_database, ..self };
        match no_password {
            NoPassword::Refused if account.gives_anyone_access() => Err(AccountError::NoPassword),
            _ => Ok(account),
        }
    }

    fn add(&mut self, digest: Digest, secret: Option<Secret>) -> Result<(), AccountError> {
        if !self.digests.contains(&digest) {
            self.digests.push(digest);
        }
        self.accepts_any_password = false;
        self.secret = secret.or(self.secret.take());
        if self.digests.len() > MAX_PASSWORDS {
            Err(AccountError::TooManyPasswords)
        } else {
            Ok(())
        }
    }

    fn remove(&mut self, digest: Digest) -> Result<(), AccountError> {
        let position = self.digests.iter().position(|known| *known == digest);
        self.digests.remove(position.ok_or(AccountError::NoSuchPassword)?);
        self.secret.take_if(|secret| Digest::of(secret.reveal()) == digest);
        Ok(())
    }

    /// What the user may do.
    pub const fn rights(&self) -> &Rights {
        &self.rights
    }

    /// Whether the user can log in.
    pub const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether anyone can log in as this user.
    pub const fn needs_no_password(&self) -> bool {
        self.is_on && self.accepts_any_password
    }

    /// Whether anyone can log in as this user, and then see or change something. A user for health
    /// checks, who may only PING, does not count.
    pub fn gives_anyone_access(&self) -> bool {
        self.needs_no_password() && self.rights.rules().have_access()
    }

    /// Whether the user is on, and has the password with this digest.
    pub(super) fn accepts(&self, given: Digest) -> bool {
        let matches = self.digests.iter().map(|known| known.0.ct_eq(&given.0));
        let is_known = bool::from(matches.fold(Choice::from(0), |any, one| any | one));
        self.is_on && (is_known || self.accepts_any_password)
    }

    /// The flags, as ACL GETUSER lists them.
    pub fn flags(&self) -> impl Iterator<Item = &'static str> {
        let state = if self.is_on { "on" } else { "off" };
        [state].into_iter().chain(self.accepts_any_password.then_some("nopass"))
    }

    /// The SHA-256 of each password, in hexadecimal.
    pub fn hashes(&self) -> impl Iterator<Item = String> {
        self.digests.iter().map(|digest| HEXLOWER.encode(&digest.0))
    }

    /// The user's line in an ACL file.
    pub fn describe(&self, name: &str) -> String {
        format!("user {name}{} {}", self.describe_login(), self.rights.rules())
    }

    /// The flags and the hashes, each after a space.
    pub(super) fn describe_login(&self) -> String {
        let mut line = String::new();
        for word in self.flags().map(str::to_owned).chain(self.hashes().map(|it| format!("#{it}")))
        {
            let _ = write!(line, " {word}");
        }
        line
    }
}
