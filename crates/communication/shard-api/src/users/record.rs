//! Pure. The record in which a cluster stores the users of ACL SETUSER (ADR 27).
//!
//! It is an ACL file with hashed passwords, whose first line has the format and the revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use data_encoding::BASE64;
use resp::redis::{MARKER_DATABASE, USERS_KEY};
use resp::{Command, Value};
use ring::{KeyHash, Point};

use super::acl_roles::AclRoles;
use super::previous::stored_line;
use super::{Account, NoPassword, Users, WRAPPED_PREFIX, is_valid_name, parse_acl_line};

/// The maximum size of the record, in bytes. It holds several thousand users.
const MAX_RECORD_BYTES: usize = 1 << 20;
const PREFIX: &str = "# ringkv users 1 revision ";

/// The stored users. The default is a record that has never been written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsersRecord {
    /// Grows with each change.
    pub revision: u64,
    /// The users.
    pub users: Arc<Users>,
    /// The line of each user, so that a change parses and prints only its own.
    lines: BTreeMap<String, Arc<str>>,
}

impl UsersRecord {
    /// The first line is at most this long, in bytes.
    pub const MAX_HEADER_BYTES: usize = PREFIX.len() + 21;

    /// Where the record is stored, whatever the cluster's settings.
    pub fn point() -> Point {
        KeyHash { database: MARKER_DATABASE, ..KeyHash::default() }.point(USERS_KEY.as_bytes())
    }

    /// The command that stores an encoded record, if the key still has this version or none.
    pub fn put(encoded: &str, version: Option<i64>) -> Command {
        match version {
            Some(it) => {
                Command::new(&["RINGKV.PUT", USERS_KEY, encoded, "IFMATCH", &it.to_string()])
            }
            None => Command::new(&["RINGKV.PUT", USERS_KEY, encoded, "IFNONE"]),
        }
    }

    /// Like [`Self::decode_next`], for the reply to RINGKV.GET. Also returns the version of the
    /// key, if that exists.
    pub fn decode_reply(&self, reply: &Value) -> Option<(Self, Option<i64>)> {
        match reply.as_slice() {
            Some([Value::Bulk(Some(encoded)), Value::Integer(version), _]) => {
                Some((self.decode_next(encoded)?, Some(*version)))
            }
            _ => reply.is_null().then(Default::default),
        }
    }

    /// Reads the revision from the start of a record, which is empty if there is none. Returns
    /// `None` for another format.
    pub fn revision_of(start: &[u8]) -> Option<u64> {
        if start.is_empty() {
            return Some(0);
        }
        let line = start.split(|byte| *byte == b'\n').next()?;
        str::from_utf8(line).ok()?.strip_prefix(PREFIX)?.parse().ok()
    }

    /// Decodes a record that has probably much in common with this one. Returns `None` if it is
    /// invalid.
    pub fn decode_next(&self, encoded: &[u8]) -> Option<Self> {
        let revision = Self::revision_of(encoded)?;
        let (mut users, mut lines) = (Users::default(), BTreeMap::new());
        for line in str::from_utf8(encoded).ok()?.lines().skip(1) {
            let name = line.split(' ').nth(1)?;
            let known = self.lines.get(name).filter(|known| ***known == *line);
            let (line, account) = match known.zip(self.users.accounts.get(name)) {
                Some((line, account)) => (Arc::clone(line), Arc::clone(account)),
                None => (line.into(), decode_line(line)?.into()),
            };
            lines.insert(name.to_owned(), line);
            users.accounts.insert(name.to_owned(), account);
        }
        Some(Self { revision, users: Arc::new(users), lines })
    }

    /// Encodes the record that results from setting or, with `None`, deleting these users. Its
    /// revision is at least `now_micros`, so that it also grows after the record has been lost.
    ///
    /// # Errors
    /// Returns the text of the error reply if a name is invalid, or the record is full.
    pub fn encode_with(
        &self,
        changes: &[(&str, Option<Account>)],
        now_micros: u64,
    ) -> Result<String, String> {
        let mut lines = self.lines.clone();
        for (name, account) in changes {
            match account {
                None => drop(lines.remove(*name)),
                Some(_) if !is_valid_name(name) => {
                    return Err("ERR Usernames can't contain spaces or null characters, can't \
                                start like a password, and are limited to 128 bytes"
                        .to_owned());
                }
                Some(account) => {
                    lines.insert((*name).to_owned(), stored_line(name, account).into());
                }
            }
        }
        let mut encoded = format!("{PREFIX}{}\n", self.revision.saturating_add(1).max(now_micros));
        lines.values().for_each(|line| encoded.extend([line, "\n"]));
        if encoded.len() > MAX_RECORD_BYTES {
            return Err(format!(
                "ERR the users of ACL SETUSER are limited to {MAX_RECORD_BYTES} bytes; delete some"
            ));
        }
        Ok(encoded)
    }
}

fn decode_line(line: &str) -> Option<Account> {
    let line = match line.split(' ').next()?.strip_prefix(WRAPPED_PREFIX) {
        Some(wrapped) => &String::from_utf8(BASE64.decode(wrapped.as_bytes()).ok()?).ok()?,
        None => line,
    };
    // A login checks whether the cluster still allows `nopass`.
    Some(parse_acl_line(line, &AclRoles::default(), NoPassword::Allowed).ok()?.1)
}

#[cfg(test)]
mod tests {
    use resp::redis::Origin;

    use super::*;

    /// A record in format 1. Every later release must be able to read it.
    const FIXTURE: &str = "# ringkv users 1 revision 7\n\
        user idle off resetchannels -@all\n\
        user shop on #2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881 ~shop:* \
        %R~catalog:* resetchannels &shop.* db=1 +@all -@dangerous\n";

    /// A line with rules that release 0.6.0 cannot parse.
    const WRAPPED_FIXTURE: &str = "# ringkv users 1 revision 7\n\
        base64:dXNlciBldGwgb24gfmEgcmVzZXRjaGFubmVscyArQGFsbCAtYmFja3VwICgl\
        Un4qIHJlc2V0Y2hhbm5lbHMgLUBhbGwgK2dldCk= etl on ~a resetchannels +@all\n";

    fn account(rules: &str) -> Option<Account> {
        let words = rules.split(' ').map(str::as_bytes);
        Some(Account::default().with_rules(words, NoPassword::Refused).expect(rules))
    }

    #[test]
    fn the_stored_format_is_stable() {
        let shop = account("on >x ~shop:* %R~catalog:* &shop.* db=1 +@all -@dangerous");
        let empty = UsersRecord::default();
        let encoded = empty.encode_with(&[("shop", shop), ("idle", account(""))], 7);
        assert_eq!(encoded.as_deref(), Ok(FIXTURE));
        let record = empty.decode_next(FIXTURE.as_bytes()).expect("a record");
        assert!(record.users.authenticate(b"shop", b"x", Origin::Stored(1)).is_some());
        assert_eq!(empty.decode_next(b""), Some(UsersRecord::default()));
        assert_eq!(empty.decode_next(FIXTURE.replace("users 1", "users 2").as_bytes()), None);
    }

    #[test]
    fn selectors_are_stored_where_the_previous_release_ignores_them() {
        let (empty, etl) = (UsersRecord::default(), account("on ~a +@all -backup (%R~* +get)"));
        assert_eq!(empty.encode_with(&[("etl", etl.clone())], 7).as_deref(), Ok(WRAPPED_FIXTURE));
        let record = empty.decode_next(WRAPPED_FIXTURE.as_bytes()).expect("a record");
        assert_eq!(record.users.get("etl"), etl.as_ref());
        assert_eq!(empty.decode_next(WRAPPED_FIXTURE.replace(":dX", ":!").as_bytes()), None);
    }

    #[test]
    fn a_change_keeps_the_other_users_and_raises_the_revision() {
        let old = UsersRecord::default().decode_next(FIXTURE.as_bytes()).expect("a record");
        let encoded = old.encode_with(&[("idle", None)], 0).expect("a record");
        let new = old.decode_next(encoded.as_bytes()).expect("a record");
        assert_eq!((new.revision, new.users.count()), (8, 1));
        assert!(Arc::ptr_eq(&new.users.accounts["shop"], &old.users.accounts["shop"]));
    }

    #[test]
    fn a_name_cannot_add_a_line_and_the_size_is_limited() {
        let record = UsersRecord::default();
        for name in ["a\nuser b on nopass", "a b", ">secret", "", &"n".repeat(129)] {
            assert!(record.encode_with(&[(name, account(""))], 0).is_err(), "{name}");
        }
        let large = account(&format!("~{}", "k".repeat(30_000)));
        let names = Vec::from_iter((0..MAX_RECORD_BYTES / 30_000 + 1).map(|it| it.to_string()));
        let changes = Vec::from_iter(names.iter().map(|name| (name.as_str(), large.clone())));
        assert!(record.encode_with(&changes[1..], 0).is_ok());
        assert!(record.encode_with(&changes, 0).is_err());
    }
}
