//! Pure. Recognizes words that stand in the place of a password, but were meant as something else.
//! Such a word is easy to guess, and the restriction that it stands for would not apply.

use resp::commands::lookup;

use super::acl_roles::is_role_rule;
use super::{LineError, parse_rights};

/// The length of the longest word that counts as stray punctuation, such as `=`, `->` or `...`.
const MAX_PUNCTUATION_CHARS: usize = 3;
/// The length of the longest number that counts as a database, even if there is no such database.
const MAX_DATABASE_DIGITS: usize = 2;
/// What people write before the number of a database, longest first.
const DATABASE_LABELS: [&str; 4] = ["databases", "database", "dbs", "db"];
/// What other systems call our roles.
const ROLE_SYNONYMS: [&str; 6] = ["readonly", "read-only", "ro", "readwrite", "read-write", "rw"];
/// The length of a SHA-256 digest in hexadecimal, by which an ACL rule removes a password.
const DIGEST_DIGITS: usize = 64;
/// The ACL rules of Redis and Valkey that are single words.
const ACL_KEYWORDS: [&str; 16] = [
    "allchannels",
    "allcommands",
    "alldbs",
    "allkeys",
    "clearselectors",
    "nocommands",
    "nopass",
    "off",
    "on",
    "reset",
    "resetchannels",
    "resetdbs",
    "resetkeys",
    "resetpass",
    "sanitize-payload",
    "skip-sanitize-payload",
];
/// The starts of the ACL rules for keys, channels and passwords, which any text may follow.
const ACL_PREFIXES: [&str; 8] = ["~", "%r~", "%w~", "%rw~", "%wr~", "&", ">", "<"];

/// Fails if `word` was probably not meant as a password.
pub(super) fn check(word: &str) -> Result<(), LineError> {
    if resembles_databases(word) || ROLE_SYNONYMS.iter().any(|it| word.eq_ignore_ascii_case(it)) {
        Err(LineError::DetachedRole)
    } else if is_acl_rule(word) {
        Err(LineError::AclRule)
    } else if is_punctuation(word) {
        Err(LineError::Punctuation)
    } else {
        Ok(())
    }
}

/// Whether a word, such as `password:`, seems to announce the password that follows it.
pub(super) fn is_label(word: &str) -> bool {
    let word = word.trim_end_matches([':', '=']);
    ["password", "passwd", "pass", "pw"].iter().any(|label| word.eq_ignore_ascii_case(label))
}

/// Whether a word, such as `2`, `:1,2`, `1-3`, `db2` or `read:2`, seems to belong to the role.
fn resembles_databases(word: &str) -> bool {
    let lower = word.to_ascii_lowercase();
    let list = DATABASE_LABELS.iter().fold(lower, |list, label| list.replace(label, ","));
    let parts = list.split(|it: char| !it.is_alphanumeric());
    let mut numbers = parts.filter(|part| !part.is_empty()).peekable();
    let is_number =
        |it: &str| it.len() <= MAX_DATABASE_DIGITS && it.bytes().all(|byte| byte.is_ascii_digit());
    (numbers.peek().is_some() && numbers.all(is_number))
        || parse_rights(word).is_ok_and(|(rights, _)| rights.is_confined())
}

fn is_punctuation(word: &str) -> bool {
    word.chars().count() <= MAX_PUNCTUATION_CHARS && !word.contains(char::is_alphanumeric)
}

fn is_acl_rule(word: &str) -> bool {
    // Parentheses enclose the rules of a selector.
    let rule = word.trim_start_matches('(').trim_end_matches(')');
    let lower = rule.to_ascii_lowercase();
    let is_digest =
        |it: &str| it.len() == DIGEST_DIGITS && it.bytes().all(|byte| byte.is_ascii_hexdigit());
    ACL_KEYWORDS.contains(&lower.as_str())
        || is_role_rule(rule)
        || ACL_PREFIXES.iter().any(|prefix| lower.starts_with(prefix))
        || rule.ends_with(":*")
        || rule.strip_prefix('!').is_some_and(is_digest)
        || rule.strip_prefix(['+', '-']).is_some_and(names_commands)
}

/// Whether the text after a sign is a category or a command, as in `@read`, `config|get` or
/// `ft.search`. Base64 may start with a sign too, but goes on with digits or letters of both cases.
fn names_commands(text: &str) -> bool {
    let name = text.split(['|', ',']).next().unwrap_or_default();
    let is_spelled_with = |is_letter: fn(&u8) -> bool| {
        name.as_bytes().first().is_some_and(is_letter)
            && name.bytes().all(|byte| is_letter(&byte) || matches!(byte, b'.' | b'_'))
    };
    name.starts_with('@')
        || lookup(name.as_bytes()).is_some()
        || is_spelled_with(u8::is_ascii_lowercase)
        || is_spelled_with(u8::is_ascii_uppercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_all(words: &str, expected: Option<&LineError>) {
        for word in words.split_whitespace() {
            assert_eq!(check(word).err().as_ref(), expected, "{word}");
        }
    }

    #[test]
    fn a_list_of_databases_is_no_password() {
        let lists = "2 16 01 1,2 1,20 :1,2 1-3 1..3 1|2 [1,2] /2 db2 DB=2 databases:1,2 read:2";
        check_all(lists, Some(&LineError::DetachedRole));
        check_all("readonly Read-Only RW", Some(&LineError::DetachedRole));
    }

    #[test]
    fn a_label_is_recognized() {
        assert!(is_label("Password:") && is_label("pw") && !is_label("password1"));
    }

    #[test]
    fn punctuation_is_no_password() {
        check_all("= - + : * => -> – ... //", Some(&LineError::Punctuation));
    }

    #[test]
    fn an_acl_rule_is_no_password() {
        let rules = "~* ~shop:* %R~a* %W~a %rw~a &* &news >secret <secret +@all -@dangerous +get \
            -FLUSHALL -FlushAll +config|get +select|1 +get,+set -ft.search +eval_ro -debug \
            shop:* (~a:* (+get +get) (allkeys) on OFF nopass allcommands skip-sanitize-payload";
        check_all(rules, Some(&LineError::AclRule));
        check_all(&format!("!{}", "0f".repeat(DIGEST_DIGITS / 2)), Some(&LineError::AclRule));
    }

    #[test]
    fn ordinary_passwords_are_accepted() {
        let passwords = "a 123 db db-2x !?!? online p7Lm3cYd9HsB 0123456789abcdef0123456789abcdef \
            +k2Vq8nXw4TzR/A== +kVqnXwTzRabQwxyz /9j+4AAQ= -Xk3_9fQ-a -correct-horse +a1b2c3d4 \
            !Passw0rd %Rx7~q (x9$Lq) a~b&c>d 550e8400-e29b-41d4-a716-446655440000 sésame";
        check_all(passwords, None);
    }
}
