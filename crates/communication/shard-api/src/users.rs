//! Pure. The format of a users file: lines of `NAME ROLE[:DATABASES] PASSWORD [PASSWORD]`, and
//! those of Redis' ACL files, `user NAME RULE...` and Valkey's `role NAME RULE...`.

mod account;
mod acl_roles;
mod misplaced;
mod previous;
mod record;
mod repair;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resp::commands::{Rights, Role, Rules, RulesBuilder};
use resp::redis::{Origin, User, parse_database};
use ring::DatabaseSet;
use shell::text::{self, BOM, TextError};

use self::account::Digest;
pub use self::account::{Account, AccountError, NoPassword, is_password_rule};
pub use self::acl_roles::AclRoleError;
use self::acl_roles::AclRoles;
pub use self::record::UsersRecord;
use crate::secret::{MAX_SECRET_BYTES, Secret};

/// The maximum size of a users file, in bytes.
pub const MAX_USERS_FILE_BYTES: usize = 256 << 10;
/// The maximum length of a user's name, in bytes.
const MAX_NAME_BYTES: usize = 128;
/// An error gives the reasons of this many invalid lines.
const MAX_EXPLAINED_LINES: usize = 10;
/// It gives the numbers of this many further ones.
const MAX_NUMBERED_LINES: usize = 100;
/// Starts a line of the stored record whose first word is the user's real line, in base64.
const WRAPPED_PREFIX: &str = "base64:";

/// The users of a cluster, with their roles and passwords. `Debug` hides the passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    accounts: BTreeMap<String, Arc<Account>>,
    first_confined_line: Option<usize>,
    first_acl_line: Option<usize>,
    first_new_line: Option<usize>,
    has_comments: bool,
}

/// Why a users file is invalid. It never quotes the file, in which any word may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsersError {
    /// The file is larger than [`MAX_USERS_FILE_BYTES`].
    #[error("it is larger than {MAX_USERS_FILE_BYTES} bytes; remove users or comments")]
    TooLarge,
    /// The file is not text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The lines with these numbers, counted from 1, are invalid.
    #[error("{}", explain(.0))]
    Lines(Vec<(usize, LineError)>),
}

fn explain(lines: &[(usize, LineError)]) -> String {
    let (first, rest) = lines.split_at(lines.len().min(MAX_EXPLAINED_LINES));
    let mut parts =
        Vec::from_iter(first.iter().map(|(number, why)| format!("line {number}: {why}")));
    if !rest.is_empty() {
        let (listed, others) = rest.split_at(rest.len().min(MAX_NUMBERED_LINES));
        let numbers = listed.iter().map(|(number, _)| number.to_string());
        let others = (!others.is_empty()).then(|| format!("and {} more", others.len()));
        parts.push(format!("line {}", Vec::from_iter(numbers.chain(others)).join(", ")));
    }
    parts.join(". Also ")
}

/// Why a line of a users file is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The rules of an ACL line are invalid.
    #[error(transparent)]
    Account(#[from] AccountError),
    /// There are too few or too many fields.
    #[error(
        "expected NAME ROLE PASSWORD [PASSWORD], or user NAME RULE... as in Redis' ACL files; \
         passwords cannot contain spaces, and a comment needs its own line"
    )]
    Fields,
    /// The name is too long, or has a character that basic authentication cannot carry.
    #[error("a name must be at most {MAX_NAME_BYTES} printable ASCII characters, without a colon")]
    Name,
    /// The role is unknown.
    #[error("the second field must be a role: monitor, read, write or admin")]
    Role,
    /// The list of databases is malformed, or continues in the next field.
    #[error(
        "a role's databases must be different numbers from 0 to 15, separated by commas without \
         spaces, as in write:1,2"
    )]
    Databases,
    /// An admin can take snapshots of all databases, and so cannot be confined. A monitor has none.
    #[error(
        "only the roles read and write can name databases; write may flush those that it names"
    )]
    ConfinedAdmin,
    /// A password looks like a comment or a quoted phrase, whose words would become passwords.
    #[error("a password cannot start with # or a quote; do not quote it, and move any comment")]
    Quoted,
    /// A password seems to belong to the role, as in `shop write 1,2 SECRET`.
    #[error(
        "a password cannot look like a list of databases or a second role; write one role and its \
         databases without spaces, as in write:1,2, or choose another password"
    )]
    DetachedRole,
    /// The first of two passwords only announces the second, as in `ops admin password SECRET`.
    #[error("the word before the password would be a password too; remove it")]
    Label,
    /// A password is a stray mark, as in `ops admin = SECRET`.
    #[error("a password cannot be just punctuation; separate the fields only with spaces")]
    Punctuation,
    /// A password is a rule of Redis' ACLs, which would restrict nothing and let anyone in.
    #[error(
        "a password cannot look like a rule of Redis' ACLs, such as ~key:*, -@dangerous or \
         >password; write the whole line as in an ACL file, starting with user NAME, or choose \
         another password"
    )]
    AclRule,
    /// A password is too long, or is not text.
    #[error("a password must be at most {MAX_SECRET_BYTES} bytes of printable text")]
    Password,
    /// An earlier line has the same name.
    #[error(
        "an earlier line defines the same name; put all of its databases, passwords and rules on \
         one line"
    )]
    Duplicate,
}

/// A line of a users file that is neither blank nor a comment.
struct Line<'a> {
    number: usize,
    text: &'a str,
    kind: Kind,
    /// What the line defines, if it is valid or a duplicate.
    name: Option<&'a str>,
    parsed: Result<(&'a str, Definition), LineError>,
}

/// What a line defines. Users and roles can have the same names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    User,
    Role,
}

enum Definition {
    User(Arc<Account>),
    Role,
}

impl Users {
    /// Parses a users file. Blank lines and lines that start with `#` are ignored, so an empty file
    /// has no users.
    ///
    /// # Errors
    /// Fails if the file is too large or is not text, or has invalid lines.
    pub fn parse(bytes: &[u8]) -> Result<Self, UsersError> {
        Self::parse_with(bytes, NoPassword::Refused)
    }

    /// Like [`Self::parse`], for a cluster that may have opted out of logins.
    ///
    /// # Errors
    /// As for [`Self::parse`].
    pub fn parse_with(bytes: &[u8], no_password: NoPassword) -> Result<Self, UsersError> {
        if bytes.len() > MAX_USERS_FILE_BYTES {
            return Err(UsersError::TooLarge);
        }
        let text = decode(bytes)?;
        let has_comments = trimmed_lines(&text).any(|line| line.starts_with('#'));
        let (mut users, mut errors) = (Self { has_comments, ..Self::default() }, Vec::new());
        for Line { number, text, parsed, .. } in parse_lines(&text, no_password) {
            match parsed {
                Ok((name, Definition::User(account))) => {
                    if account.rights.has_own_rules() || account.rights.role() == Role::Monitor {
                        users.first_acl_line.get_or_insert(number);
                    } else if account.rights.is_confined() {
                        users.first_confined_line.get_or_insert(number);
                    }
                    if previous::is_new_line(text, &account) {
                        users.first_new_line.get_or_insert(number);
                    }
                    users.accounts.insert(name.into(), account);
                }
                Ok((_, Definition::Role)) => {
                    users.first_acl_line.get_or_insert(number);
                    users.first_new_line.get_or_insert(number);
                }
                Err(error) => errors.push((number, error)),
            }
        }
        if errors.is_empty() { Ok(users) } else { Err(UsersError::Lines(errors)) }
    }

    /// The number of the first line whose role names databases.
    pub const fn first_confined_line(&self) -> Option<usize> {
        self.first_confined_line
    }

    /// The number of the first line that release 0.5.0 cannot read: one with ACL rules, or with the
    /// role `monitor`.
    pub const fn first_acl_line(&self) -> Option<usize> {
        self.first_acl_line
    }

    /// The number of the first line that release 0.6.0 cannot read, such as one with a selector.
    pub const fn first_line_unknown_to_previous(&self) -> Option<usize> {
        self.first_new_line
    }

    /// Whether the file has neither a user nor a comment, as after a failed attempt to write it.
    pub fn is_blank(&self) -> bool {
        self.accounts.is_empty() && !self.has_comments
    }

    /// The number of users.
    pub fn count(&self) -> usize {
        self.accounts.len()
    }

    /// The name of each user who is on, with the last password that its line has in clear text.
    /// During a change, that is the new one.
    pub fn logins(&self) -> impl Iterator<Item = (String, &Secret)> {
        let enabled = self.iter().filter(|(_, account)| account.is_on());
        enabled.filter_map(|(name, account)| Some((name.to_owned(), account.secret.as_ref()?)))
    }

    /// Iterates over the users, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Account)> {
        self.accounts.iter().map(|(name, account)| (name.as_str(), &**account))
    }

    /// The user with this name, if there is one.
    pub fn get(&self, name: &str) -> Option<&Account> {
        self.accounts.get(name).map(Arc::as_ref)
    }

    /// The database that this user's line lists first, if it names any.
    pub fn first_database(&self, name: &str) -> Option<u8> {
        self.get(name)?.first_database
    }

    /// Returns the user with this name, unless they are off. `origin` is that of all these users.
    pub fn user(&self, name: &str, origin: Origin) -> Option<User> {
        let rights = self.get(name).filter(|account| account.is_on())?.rights.clone();
        Some(User {
            name: name.to_owned().into(),
            id: User::id_of(name.as_bytes()),
            rights,
            origin,
        })
    }

    /// Like [`Self::user`], if `password` is one of theirs.
    pub fn authenticate(&self, name: &[u8], password: &[u8], origin: Origin) -> Option<User> {
        // An unknown name costs the hash too, so timing does not reveal which users exist.
        let digest = std::hint::black_box(Digest::of(password));
        let name = str::from_utf8(name).ok()?;
        self.get(name).filter(|account| account.accepts(digest))?;
        self.user(name, origin)
    }
}

/// The text of a file, with every kind of line break as `\n`.
fn decode(bytes: &[u8]) -> Result<String, TextError> {
    Ok(text::decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n"))
}

fn trimmed_lines(text: &str) -> impl Iterator<Item = &str> {
    // Concatenating files leaves byte order marks in the middle.
    let is_padding = |it: char| it.is_whitespace() || BOM.contains(it);
    text.split('\n').map(move |line| line.trim_start_matches(is_padding).trim_end())
}

/// Parses each line that is neither blank nor a comment.
fn parse_lines(text: &str, no_password: NoPassword) -> Vec<Line<'_>> {
    let lines = (1..).zip(trimmed_lines(text));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    // A user named `role` can have one of our roles.
    let is_role = |line| starts_with_word(line, "role") && parse_role_line(line).is_err();
    // A user may come before its roles.
    let (role_lines, user_lines): (Vec<_>, Vec<_>) = lines.partition(|(_, line)| is_role(*line));
    let (mut roles, mut names, mut lines) = (AclRoles::default(), BTreeSet::new(), Vec::new());
    let mut add = |(number, text), kind, parsed: Result<_, LineError>| {
        let name = parsed.as_ref().ok().map(|(name, _)| *name);
        let is_first = name.is_none_or(|name| names.insert((kind, name)));
        let parsed = if is_first { parsed } else { Err(LineError::Duplicate) };
        lines.push(Line { number, text, kind, name, parsed });
    };
    for line in role_lines {
        let parsed = parse_acl_role(line.1).map(|(name, selectors)| {
            roles.define(name, selectors);
            (name, Definition::Role)
        });
        add(line, Kind::Role, parsed);
    }
    for line in user_lines {
        let parsed = parse_user(line.1, &roles, no_password);
        add(line, Kind::User, parsed.map(|(name, it)| (name, Definition::User(it.into()))));
    }
    lines.sort_by_key(|line| line.number);
    lines
}

fn starts_with_word(line: &str, keyword: &str) -> bool {
    line.split_whitespace().next().is_some_and(|it| it.eq_ignore_ascii_case(keyword))
}

/// A user named `user` can have a role too. Its line is never a valid ACL line, and an ACL line
/// never passes for it, because no password may look like a rule.
fn parse_user<'a>(
    line: &'a str,
    roles: &AclRoles<'_>,
    no_password: NoPassword,
) -> Result<(&'a str, Account), LineError> {
    match parse_role_line(line) {
        Err(_) if starts_with_word(line, "user") => parse_acl_line(line, roles, no_password),
        parsed => parsed,
    }
}

fn parse_acl_line<'a>(
    line: &'a str,
    roles: &AclRoles<'_>,
    no_password: NoPassword,
) -> Result<(&'a str, Account), LineError> {
    let mut words = line.split_whitespace().skip(1);
    let name = words.next().ok_or(LineError::Fields)?;
    if !is_valid_name(name) {
        return Err(LineError::Name);
    }
    let words = words.map(str::as_bytes);
    Ok((name, Account::default().with_rules_and_roles(words, roles, no_password)?))
}

/// Parses `role NAME RULE...`, and returns the selectors that the role's users get.
fn parse_acl_role(line: &str) -> Result<(&str, Rules), LineError> {
    let (mut words, mut rules) = (line.split_whitespace().skip(1), RulesBuilder::default());
    let name = words.next().ok_or(LineError::Fields)?;
    let selectors =
        words.try_for_each(|it| rules.apply(it)).and_then(|()| rules.finish_as_selectors());
    Ok((name, selectors.map_err(AccountError::Rule)?))
}

/// Whether an ACL line can have this name.
fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && !is_password_rule(name.as_bytes())
        && !name.contains(|it: char| it.is_whitespace() || it.is_control())
}

fn parse_role_line(line: &str) -> Result<(&str, Account), LineError> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (name, role, first, second) = match fields[..] {
        [name, role, only] => (name, role, only, only),
        [name, role, first, second] => (name, role, first, second),
        _ => return Err(LineError::Fields),
    };
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b':';
    if name.len() > MAX_NAME_BYTES || !name.bytes().all(is_allowed) {
        return Err(LineError::Name);
    }
    let (rights, first_database) = parse_rights(role)?;
    // Alone, a role's name is only a weak password. In `shop read write SECRET`, it is a mistake.
    if first != second
        && [first, second]
            .into_iter()
            .any(|word| parse_role(word).is_ok_and(|it| it != Role::Monitor))
    {
        return Err(LineError::DetachedRole);
    }
    if first != second && misplaced::is_label(first) {
        return Err(LineError::Label);
    }
    let passwords = [parse_password(first)?, parse_password(second)?];
    Ok((name, Account::with_role(rights, first_database, passwords)))
}

/// Parses `ROLE` or `ROLE:DATABASES`, and also returns the database that is listed first.
fn parse_rights(field: &str) -> Result<(Rights, Option<u8>), LineError> {
    let Some((name, list)) = field.split_once(':') else {
        return Ok((Rights::of(parse_role(field)?), None));
    };
    let role = parse_role(name)?;
    if matches!(role, Role::Admin | Role::Monitor) {
        return Err(LineError::ConfinedAdmin);
    }
    let listed: Result<Vec<u8>, _> =
        list.split(',').map(|number| parse_database(number.as_bytes())).collect();
    let listed = listed.map_err(|_| LineError::Databases)?;
    let databases: DatabaseSet = listed.iter().copied().collect();
    if databases.iter().count() < listed.len() {
        return Err(LineError::Databases);
    }
    Ok((Rights::confined(role, databases), listed.first().copied()))
}

fn parse_role(word: &str) -> Result<Role, LineError> {
    let role = Role::ALL.into_iter().find(|known| known.as_str().eq_ignore_ascii_case(word));
    role.ok_or(LineError::Role)
}

fn parse_password(word: &str) -> Result<Secret, LineError> {
    if word.starts_with(['#', '"', '\'']) {
        return Err(LineError::Quoted);
    }
    // Editors put the replacement character in place of bytes that are not text.
    if word.contains(char::REPLACEMENT_CHARACTER) || word.contains(BOM) {
        return Err(LineError::Password);
    }
    misplaced::check(word)?;
    Secret::new(word.as_bytes()).map_err(|_| LineError::Password)
}

#[cfg(test)]
mod tests;
