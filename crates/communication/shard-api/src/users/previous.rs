//! Pure. The users that release 0.6.0 can read.

use data_encoding::BASE64;
use resp::commands::Rules;

use super::acl_roles::is_role_rule;
use super::{Account, WRAPPED_PREFIX};

/// Whether release 0.6.0 refuses the valid line of this user, unless logins are optional.
pub(super) fn is_new_line(line: &str, account: &Account) -> bool {
    let is_new = |word| Rules::is_new_rule(word) || is_role_rule(word);
    account.rights().has_own_rules()
        && (account.needs_no_password() || line.split_whitespace().skip(2).any(is_new))
}

/// The user's line in the stored record. Release 0.6.0 refuses the whole record if it cannot parse
/// a rule. But it ignores the first word of a line, and keeps the line until it changes that user.
/// So that word can hold the real line, followed by the part of it that 0.6.0 can parse.
pub(super) fn stored_line(name: &str, account: &Account) -> String {
    let (line, rules) = (account.describe(name), account.rights().rules());
    let known = rules.for_previous_release();
    if known == rules.to_string() {
        return line;
    }
    let wrapped = BASE64.encode(line.as_bytes());
    format!("{WRAPPED_PREFIX}{wrapped} {name}{} {known}", account.describe_login())
}
