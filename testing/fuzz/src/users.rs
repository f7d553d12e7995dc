//! Pure. Fuzzes the parsing of users files.

use resp::commands::{Rights, Rules};
use resp::redis::Origin;
use shard_api::{Users, UsersError};

/// Checks that an error names an existing line. If the file is accepted, checks that each of its
/// lines grants its role and databases to its passwords, and to no other word, and that its rules
/// survive being printed.
pub(crate) fn file(bytes: &[u8]) {
    let users = match Users::parse(bytes) {
        Ok(users) => users,
        Err(UsersError::Line(number, _)) => return assert!((1..=bytes.len()).contains(&number)),
        Err(UsersError::TooLarge | UsersError::Text(_)) => return,
    };
    for rules in users.iter().map(|(_, account)| account.rights().rules()) {
        assert_eq!(Rules::parse(&rules.to_string()).as_ref(), Ok(rules));
    }
    let text = String::from_utf8_lossy(bytes);
    // Other encodings would need the decoder under test.
    if !text.is_ascii() || text.contains('\0') {
        return;
    }
    let mut n_users = 0;
    for line in text.split(['\n', '\r']).filter(|line| !line.trim().starts_with('#')) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [name, role, passwords @ ..] = &words[..] else { continue };
        n_users += 1;
        let own = users.get(name).map(|account| account.rights());
        let is_role_line = |it: &&Rights| !it.has_own_rules() && !name.eq_ignore_ascii_case("user");
        let Some(rights) = own.filter(is_role_line) else {
            assert!(name.eq_ignore_ascii_case("user"), "every line defines a user");
            continue;
        };
        let (role, list) = role.split_once(':').unwrap_or((*role, ""));
        for database in 0..=u8::MAX {
            let is_listed = list.split(',').any(|number| number.parse::<u8>() == Ok(database));
            assert_eq!(rights.allows(database), list.is_empty() || is_listed);
        }
        for word in words.iter().chain(&[""]) {
            let user = users.authenticate(name.as_bytes(), word.as_bytes(), Origin::File);
            let expected = passwords.contains(word).then(|| role.to_ascii_lowercase());
            assert_eq!(user.map(|user| user.rights.role().to_string()), expected);
        }
    }
    assert_eq!(users.count(), n_users);
}
