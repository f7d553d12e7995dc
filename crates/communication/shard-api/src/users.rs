//! Pure. The format of a users file: lines of `NAME ROLE[:DATABASES] PASSWORD [PASSWORD]`.

mod misplaced;

use std::collections::BTreeMap;

use resp::commands::{Rights, Role};
use resp::redis::{User, parse_database};
use ring::DatabaseSet;
use shell::text::{self, BOM, TextError};

use crate::secret::{MAX_SECRET_BYTES, Secret};

/// The maximum size of a users file, in bytes.
pub const MAX_USERS_FILE_BYTES: usize = 256 << 10;
/// The maximum length of a user's name, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// The users of a cluster, with their roles and passwords. `Debug` hides the passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    accounts: BTreeMap<Vec<u8>, Account>,
    first_confined_line: Option<usize>,
    has_comments: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Account {
    rights: Rights,
    first_database: Option<u8>,
    /// A single password is stored twice, so that every check does the same work.
    passwords: [Secret; 2],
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
    /// The line with this number, counted from 1, is invalid.
    #[error("line {0}: {1}")]
    Line(usize, LineError),
}

/// Why a line of a users file is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// There are too few or too many fields.
    #[error(
        "expected NAME ROLE PASSWORD [PASSWORD]; passwords cannot contain spaces, and a comment \
         needs its own line"
    )]
    Fields,
    /// The name is too long, or has a character that basic authentication cannot carry.
    #[error("a name must be at most {MAX_NAME_BYTES} printable ASCII characters, without a colon")]
    Name,
    /// The role is unknown.
    #[error("the second field must be a role: read, write or admin")]
    Role,
    /// The list of databases is malformed, or continues in the next field.
    #[error(
        "a role's databases must be different numbers from 0 to 15, separated by commas without \
         spaces, as in write:1,2"
    )]
    Databases,
    /// An admin can take snapshots of all databases, and so cannot be confined.
    #[error("the role admin cannot name databases; use write, which may flush those that it names")]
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
         >password; remove the rule and confine the user to databases, as in write:1,2, or choose \
         another password"
    )]
    AclRule,
    /// A password is too long, or is not text.
    #[error("a password must be at most {MAX_SECRET_BYTES} bytes of printable text")]
    Password,
    /// An earlier line has the same name.
    #[error(
        "an earlier line defines the same user; a user has one role, so put all of its databases \
         and passwords on one line"
    )]
    Duplicate,
}

impl Users {
    /// Parses a users file. Blank lines and lines that start with `#` are ignored, so an empty file
    /// has no users.
    ///
    /// # Errors
    /// Fails if the file is too large or is not text, or at its first invalid line.
    pub fn parse(bytes: &[u8]) -> Result<Self, UsersError> {
        if bytes.len() > MAX_USERS_FILE_BYTES {
            return Err(UsersError::TooLarge);
        }
        let mut users = Self::default();
        for (number, line) in (1..).zip(decode(bytes)?.split('\n')) {
            // Concatenating files leaves byte order marks in the middle.
            let line = line.trim_start_matches(BOM).trim();
            users.has_comments |= line.starts_with('#');
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, account) = parse_line(line).map_err(|it| UsersError::Line(number, it))?;
            if account.rights.is_confined() {
                users.first_confined_line.get_or_insert(number);
            }
            if users.accounts.insert(name.into(), account).is_some() {
                return Err(UsersError::Line(number, LineError::Duplicate));
            }
        }
        Ok(users)
    }

    /// Replaces each line that is invalid by itself with a comment. A valid file stays as it is.
    pub fn without_invalid_lines(bytes: &[u8]) -> Vec<u8> {
        if Self::parse(bytes).is_ok() {
            return bytes.to_vec();
        }
        let text = decode(bytes);
        let lines = text.as_ref().map_or(bytes, String::as_bytes).split(|byte| *byte == b'\n');
        let kept = lines.map(|line| if Self::parse(line).is_ok() { line } else { b"#" });
        Vec::from_iter(kept).join(&b'\n')
    }

    /// The number of the first line whose role names databases.
    pub const fn first_confined_line(&self) -> Option<usize> {
        self.first_confined_line
    }

    /// Whether the file has neither a user nor a comment, as after a failed attempt to write it.
    pub fn is_blank(&self) -> bool {
        self.accounts.is_empty() && !self.has_comments
    }

    /// The number of users.
    pub fn count(&self) -> usize {
        self.accounts.len()
    }

    /// Each user's name with the last password on its line, which is the new one during a change.
    pub fn logins(&self) -> impl Iterator<Item = (String, &Secret)> {
        self.accounts.iter().map(|(name, Account { passwords: [_, last], .. })| {
            (String::from_utf8_lossy(name).into_owned(), last)
        })
    }

    /// The role of the user with this name, if there is one.
    pub fn role(&self, name: &str) -> Option<Role> {
        self.rights(name).map(|rights| rights.role)
    }

    /// The rights of the user with this name, if there is one.
    pub fn rights(&self, name: &str) -> Option<Rights> {
        self.accounts.get(name.as_bytes()).map(|account| account.rights)
    }

    /// The database that this user's role lists first, if it names any.
    pub fn first_database(&self, name: &str) -> Option<u8> {
        self.accounts.get(name.as_bytes())?.first_database
    }

    /// Returns the user with this name, if `password` is one of theirs.
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<User> {
        let account = self.accounts.get(name);
        // An unknown name costs the same comparisons, so timing does not reveal which users exist.
        let [first, second] = &account.or(self.accounts.values().next())?.passwords;
        let is_correct = std::hint::black_box(first.matches(password) | second.matches(password));
        let rights = account.filter(|_| is_correct)?.rights;
        let id = User::id_of(name);
        let name = String::from_utf8_lossy(name).into_owned().into();
        Some(User { name, id, rights, is_listed: true })
    }
}

/// The text of a file, with every kind of line break as `\n`.
fn decode(bytes: &[u8]) -> Result<String, TextError> {
    Ok(text::decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n"))
}

fn parse_line(line: &str) -> Result<(&str, Account), LineError> {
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
    if first != second && [first, second].into_iter().any(|word| parse_role(word).is_ok()) {
        return Err(LineError::DetachedRole);
    }
    if first != second && misplaced::is_label(first) {
        return Err(LineError::Label);
    }
    let passwords = [parse_password(first)?, parse_password(second)?];
    Ok((name, Account { rights, first_database, passwords }))
}

/// Parses `ROLE` or `ROLE:DATABASES`, and also returns the database that is listed first.
fn parse_rights(field: &str) -> Result<(Rights, Option<u8>), LineError> {
    let Some((name, list)) = field.split_once(':') else {
        return Ok((Rights::of(parse_role(field)?), None));
    };
    let role = parse_role(name)?;
    if role == Role::Admin {
        return Err(LineError::ConfinedAdmin);
    }
    let listed: Result<Vec<u8>, _> =
        list.split(',').map(|number| parse_database(number.as_bytes())).collect();
    let listed = listed.map_err(|_| LineError::Databases)?;
    let databases: DatabaseSet = listed.iter().copied().collect();
    if databases.iter().count() < listed.len() {
        return Err(LineError::Databases);
    }
    Ok((Rights { role, databases: Some(databases) }, listed.first().copied()))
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
mod tests {
    use super::*;

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    fn role_with(users: &Users, name: &str, password: &str) -> Option<Role> {
        users.authenticate(name.as_bytes(), password.as_bytes()).map(|user| user.rights.role)
    }

    #[test]
    fn a_user_is_authenticated_by_either_of_their_own_passwords() {
        let users = Users::parse(b"ann read a#1\nbob write old new\n").expect("users");
        for (name, password, expected) in [
            ("ann", "a#1", Some(Role::Read)),
            ("bob", "old", Some(Role::Write)),
            ("bob", "new", Some(Role::Write)),
            ("bob", "a#1", None),
            ("bob", "oldold", None),
            ("bob", "", None),
            ("Ann", "a#1", None),
            ("default", "a#1", None),
        ] {
            assert_eq!(role_with(&users, name, password), expected, "{name} {password}");
        }
        assert!(!format!("{users:?}").contains("old"));
        assert_eq!(role_with(&Users::default(), "", ""), None);
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let lines = ["# staff", "", "  ann\tREAD  sésame ", " # bob", "bob\u{a0}admin b"];
        for end in ["\n", "\r\n", "\r", "\n\u{feff}"] {
            let marked = format!("{BOM}{}", lines.join(end));
            for file in [utf16(&marked), marked.into(), lines.join(end).into()] {
                let users = Users::parse(&file).expect("users");
                assert_eq!(role_with(&users, "ann", "sésame"), Some(Role::Read), "{file:?}");
                assert_eq!((users.count(), users.role("bob")), (2, Some(Role::Admin)));
            }
        }
        assert_eq!(Users::parse(b"ann read s\xe9same"), Err(TextError::Invalid.into()));
        assert_eq!(Users::parse(&utf16("ann read a")), Err(TextError::Nul.into()));
        for (empty, is_blank) in [("", true), ("\u{feff}\r\n", true), ("# nobody", false)] {
            let users = Users::parse(empty.as_bytes()).expect("users");
            assert_eq!((users.count(), users.is_blank()), (0, is_blank));
        }
    }

    #[test]
    fn an_error_names_the_line_without_quoting_it() {
        let (name, password) = ("n".repeat(MAX_NAME_BYTES), "p".repeat(MAX_SECRET_BYTES));
        assert!(Users::parse(format!("{name} read {password}").as_bytes()).is_ok());
        for (line, expected) in [
            ("bob hunter2", LineError::Fields),
            ("bob read hunter2 # a comment", LineError::Fields),
            ("bob:hunter2 read x", LineError::Name),
            (&format!("{name}n read hunter2"), LineError::Name),
            ("bob hunter2 read", LineError::Role),
            ("bob hunter2:1 read", LineError::Role),
            ("bob admin:1 hunter2", LineError::ConfinedAdmin),
            ("bob write:hunter2 x", LineError::Databases),
            ("bob write: hunter2", LineError::Databases),
            ("bob write:1, hunter2", LineError::Databases),
            ("bob write:16 hunter2", LineError::Databases),
            ("bob write:01 hunter2", LineError::Databases),
            ("bob write:1,1 hunter2", LineError::Databases),
            ("bob write:1-3 hunter2", LineError::Databases),
            ("bob write:1, 2 hunter2", LineError::Databases),
            ("bob write:1 ,2 hunter2", LineError::DetachedRole),
            ("bob write:1 2 hunter2", LineError::DetachedRole),
            ("bob write:1 4-5 hunter2", LineError::DetachedRole),
            ("bob write:1 read:2 hunter2", LineError::DetachedRole),
            ("bob write 1,2 hunter2", LineError::DetachedRole),
            ("bob write hunter2 1,2", LineError::DetachedRole),
            ("bob write 2", LineError::DetachedRole),
            ("bob read write hunter2", LineError::DetachedRole),
            ("bob read = hunter2", LineError::Punctuation),
            ("bob read hunter2 ~shop:*", LineError::AclRule),
            ("bob read >hunter2", LineError::AclRule),
            ("bob read hunter2 #comment", LineError::Quoted),
            ("bob read \"hunter2 two\"", LineError::Quoted),
            ("bob read hunter2\x01", LineError::Password),
            ("bob read hunter2\u{fffd}", LineError::Password),
            (&format!("bob read hunter2 {password}p"), LineError::Password),
            ("ann write hunter2", LineError::Duplicate),
        ] {
            let error = Users::parse(format!("ann read a\r\n\r\n{line}").as_bytes());
            let error = error.expect_err(line);
            assert_eq!(error, UsersError::Line(3, expected), "{line}");
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn the_size_of_the_file_is_limited() {
        assert!(Users::parse(&vec![b'#'; MAX_USERS_FILE_BYTES]).is_ok());
        assert_eq!(Users::parse(&vec![b'#'; MAX_USERS_FILE_BYTES + 1]), Err(UsersError::TooLarge));
    }

    #[test]
    fn a_role_may_name_databases() {
        let users = Users::parse(b"ann write a\nbob WRITE:3,1 b\ncy read:0 c").expect("users");
        for (name, rights, first) in
            [("ann", "write", None), ("bob", "write:1,3", Some(3)), ("cy", "read:0", Some(0))]
        {
            assert_eq!(users.rights(name).expect(name).to_string(), rights);
            assert_eq!(users.first_database(name), first);
        }
        assert_eq!(users.first_confined_line(), Some(2));
    }

    #[test]
    fn invalid_lines_can_be_left_out() {
        let valid = utf16("\u{feff}admin admin admin\r\n");
        assert_eq!(Users::without_invalid_lines(&valid), valid);
        let file = utf16("\u{feff}ann read a\r\nbob write 1,2 b\r\ncy read:1 c");
        assert_eq!(Users::without_invalid_lines(&file), b"ann read a\n#\ncy read:1 c");
        assert_eq!(Users::without_invalid_lines(b"ann read \xe9\ncy read c"), b"#\ncy read c");
    }
}
