//! Pure. Fuzzes the parsing of users files.

use resp::commands::{Rights, Rules};
use resp::redis::Origin;
use shard_api::{Account, NoPassword, Users, UsersError, UsersRecord};

/// The file that an input replaces.
const PREVIOUS: &[u8] = b"ops admin a\nrole reader ~* +get\nuser shop on >b role=reader\n";

/// Checks that any input is repaired to a valid file, and that an error names existing lines. If
/// the file is accepted, checks that each of its lines grants its role and databases to its
/// passwords, and to no other word, and that its rules survive being printed and stored.
pub(crate) fn file(bytes: &[u8]) {
    let repaired = Users::repair(bytes, PREVIOUS, NoPassword::Refused);
    assert!(Users::parse(&repaired).is_ok());
    assert_eq!(Users::repair(bytes, &repaired, NoPassword::Refused), repaired);
    let users = match Users::parse(bytes) {
        Ok(users) => users,
        Err(UsersError::Lines(lines)) => {
            return assert!(lines.iter().all(|(number, _)| (1..=bytes.len()).contains(number)));
        }
        Err(UsersError::TooLarge | UsersError::Text(_)) => return,
    };
    for (name, account) in users.iter() {
        check_forms(name, account);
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
        let own = users.get(name).map(Account::rights);
        // Only a parser can tell Valkey's roles from a user named `role`.
        if name.eq_ignore_ascii_case("role") {
            continue;
        }
        n_users += 1;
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
    let n_named_role = users
        .iter()
        .filter(|(name, it)| name.eq_ignore_ascii_case("role") && !it.rights().has_own_rules());
    assert_eq!(users.count(), n_users + n_named_role.count());
}

/// Checks the forms in which rules reach shards, the stored record and the previous release.
fn check_forms(name: &str, account: &Account) {
    let rules = account.rights().rules();
    assert_eq!(Rules::parse(&rules.to_string()).as_ref(), Ok(rules));
    let previous = Rules::parse(&rules.for_previous_release()).expect("valid rules");
    assert!(previous.selectors().is_empty());
    assert_eq!(previous.root().describe_keys(), rules.root().describe_keys());
    let empty = UsersRecord::default();
    if let Ok(encoded) = empty.encode_with(&[(name, Some(account.clone()))], 0) {
        let record = empty.decode_next(encoded.as_bytes()).expect("a valid record");
        assert_eq!(
            record.users.get(name).map(|it| it.describe(name)),
            Some(account.describe(name))
        );
    }
}
