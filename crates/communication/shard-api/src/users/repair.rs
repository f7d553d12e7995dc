//! Pure. Makes a valid users file of one with invalid lines, so that a mistake in one line neither
//! keeps a removed user, nor locks out the others.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Kind, Line, MAX_USERS_FILE_BYTES, NoPassword, Users, decode, parse_lines, parse_rights,
    starts_with_word,
};

/// The valid lines of a file, by what they define.
type Definitions<'a> = BTreeMap<(Kind, &'a str), &'a str>;

impl Users {
    /// Returns a valid file to use in place of `new`, which is that file itself if it is valid.
    ///
    /// All valid lines apply. A user or a role whom an invalid line may be about keeps its line of
    /// `previous`, unless the invalid line says `off`, and all others are removed. If `new` is no
    /// users file at all, `previous` stays. Passing the result as `previous` gives it again.
    pub fn repair(new: &[u8], previous: &[u8], no_password: NoPassword) -> Vec<u8> {
        let is_valid = |bytes: &[u8]| Self::parse_with(bytes, no_password).is_ok();
        if is_valid(new) {
            return new.to_vec();
        }
        let old_text = read(previous).unwrap_or_default();
        let old = definitions(&parse_lines(&old_text, no_password));
        let merged = read(new).and_then(|text| merge(&text, &old, no_password));
        match merged.map(|text| valid_lines(&text, no_password)) {
            Some(file) => file,
            None if is_valid(previous) => previous.to_vec(),
            None => valid_lines(&old_text, no_password),
        }
    }
}

/// The text of a file. A line that is not UTF-8 is made invalid, but keeps its other words.
fn read(bytes: &[u8]) -> Option<String> {
    match decode(bytes) {
        _ if bytes.len() > MAX_USERS_FILE_BYTES => None,
        Ok(text) => Some(text),
        // Probably UTF-16, whose names cannot be recognized.
        Err(_) if bytes.contains(&0) => None,
        Err(_) => {
            let lines = bytes.split(|byte| b"\r\n".contains(byte));
            let lines = lines.map(|line| match str::from_utf8(line) {
                Ok(text) => format!("{text}\n"),
                Err(_) => {
                    format!("{} {}\n", String::from_utf8_lossy(line), char::REPLACEMENT_CHARACTER)
                }
            });
            Some(lines.collect())
        }
    }
}

fn definitions<'a>(lines: &[Line<'a>]) -> Definitions<'a> {
    let valid = lines.iter().filter(|line| line.parsed.is_ok());
    valid.filter_map(|line| Some(((line.kind, line.name?), line.text))).collect()
}

/// The lines of `text` that apply, followed by the previous ones that stay. Returns `None` if no
/// line resembles one of a users file, as in a file that has been encoded twice.
fn merge(text: &str, old: &Definitions<'_>, no_password: NoPassword) -> Option<String> {
    let lines = parse_lines(text, no_password);
    let is_known = |name| old.contains_key(&(Kind::User, name));
    let is_recognized = |line: &Line<'_>| {
        ["user", "role"].iter().any(|keyword| starts_with_word(line.text, keyword))
            || line.text.split_whitespace().nth(1).is_some_and(|it| parse_rights(it).is_ok())
    };
    if !lines.iter().any(|line| is_recognized(line) || subjects(line.text).any(is_known)) {
        return None;
    }
    // The users of a role whose line is invalid get their new lines, with the role as it was.
    let roles = resolve(&lines, old, Kind::Role);
    let users = lines.iter().filter(|line| line.kind == Kind::User).map(|line| line.text);
    let text = Vec::from_iter(roles.iter().map(String::as_str).chain(users)).join("\n");
    let users = resolve(&parse_lines(&text, no_password), old, Kind::User);
    // A previous line may need a role that has been removed. The others become duplicates.
    let old_roles = old.iter().filter(|((kind, _), _)| *kind == Kind::Role).map(|(_, text)| *text);
    Some(Vec::from_iter(roles.iter().chain(&users).map(String::as_str).chain(old_roles)).join("\n"))
}

/// The lines of users, or of roles: first the valid ones, and then those that stay.
fn resolve(lines: &[Line<'_>], old: &Definitions<'_>, kind: Kind) -> Vec<String> {
    let mut valid = definitions(lines);
    valid.retain(|(other, _), _| *other == kind);
    // Names are compared without their case, in which the mistake may be.
    let (mut mentioned, mut turned_off) = (BTreeSet::new(), BTreeSet::new());
    for line in lines.iter().filter(|line| line.parsed.is_err()) {
        if let Some(name) = line.name {
            // This is a duplicate, and either of the two lines may be the mistake.
            valid.remove(&(line.kind, name));
        }
        mentioned.extend(subjects(line.text).map(str::to_lowercase));
        turned_off.extend(turned_off_user(line.text).map(|name| (Kind::User, name)));
    }
    let kept = old.iter().filter(|(key, _)| {
        key.0 == kind && !valid.contains_key(*key) && mentioned.contains(&key.1.to_lowercase())
    });
    let kept = kept.map(|(key, text)| match turned_off.contains(key) {
        true => format!("user {} off", key.1),
        false => (*text).to_owned(),
    });
    valid.values().map(|text| (*text).to_owned()).chain(kept).collect()
}

/// The names that an invalid line may be about. Any word can be one, because a line break may be
/// missing, except for the keyword of an ACL line and the role of another line.
fn subjects(line: &str) -> impl Iterator<Item = &str> {
    let is_acl = state_in(line).is_some();
    let has_role = line.split_whitespace().nth(1).is_some_and(|it| parse_rights(it).is_ok());
    let has_keyword = starts_with_word(line, "user") || starts_with_word(line, "role");
    let skipped = match (has_keyword, has_role && !is_acl) {
        (true, false) => Some(0),
        (false, true) => Some(1),
        _ => None,
    };
    let words = line.split_whitespace().enumerate().filter(move |(at, _)| Some(*at) != skipped);
    let is_separator = |it: char| ":;,=\"'".contains(it);
    words.flat_map(move |(at, word)| {
        let start = word.split(is_separator).find(|it| !it.is_empty()).filter(|_| at < 2);
        [word].into_iter().chain(start)
    })
}

/// Whether the last of the rules `on` and `off` in a line is `on`.
fn state_in(line: &str) -> Option<bool> {
    let is = |word: &str, keyword: &str| word.eq_ignore_ascii_case(keyword);
    let last = line.split_whitespace().skip(2).filter(|it| is(it, "on") || is(it, "off")).last();
    last.map(|word| is(word, "on"))
}

fn turned_off_user(line: &str) -> Option<&str> {
    let is_off = starts_with_word(line, "user") && state_in(line) == Some(false);
    line.split_whitespace().nth(1).filter(|_| is_off)
}

/// A file with the valid lines of `text`, as far as they fit. It starts with a comment, because a
/// blank file counts as a mistake.
fn valid_lines(text: &str, no_password: NoPassword) -> Vec<u8> {
    let mut lines = parse_lines(text, no_password);
    // Roles go first, so that no line that fits needs one that does not.
    lines.sort_by_key(|line| line.kind != Kind::Role);
    let mut file = b"#\n".to_vec();
    for line in lines.iter().filter(|line| line.parsed.is_ok()) {
        if file.len() + line.text.len() >= MAX_USERS_FILE_BYTES {
            break;
        }
        file.extend(line.text.bytes().chain(*b"\n"));
    }
    file
}

#[cfg(test)]
mod tests;
