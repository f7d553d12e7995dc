//! Pure. Compares the users of a source with those of the cluster, by their lines of ACL LIST.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use resp::commands::{COMMANDS, CommandSpec, Kind, RuleError, Rules, RulesBuilder};

use crate::status::{Version, parse_version};
use crate::survey::User;

/// How many users a warning names.
const MAX_LISTED_USERS: usize = 20;
/// Earlier servers do not list the rules that they were given, but others with the same effect on
/// their own commands.
const VERBATIM_RULES: Version = [7, 2];

/// Names the enabled users of a source that the cluster lacks, or has with other passwords or
/// rights. `importer` is the user with which the import logs in to the source.
pub(crate) fn warnings(
    at_source: &BTreeSet<Bytes>,
    in_cluster: &[Bytes],
    version: Version,
    importer: Option<&str>,
) -> impl Iterator<Item = String> {
    let in_cluster = BTreeMap::from_iter(in_cluster.iter().filter_map(|it| Account::parse(it)));
    let (mut missing, mut different) = (BTreeSet::new(), BTreeSet::new());
    for line in at_source {
        let user = User::parse(line).filter(|user| !user.is_plain_default);
        let Some((user, (name, account))) = user.zip(Account::parse(line)) else { continue };
        let shown = format!("\"{}\"", user.name);
        match in_cluster.get(name) {
            // A user that was created for the import has no use afterwards.
            None if importer.map(str::as_bytes) == Some(name) && account.only_reads() => {}
            None => drop(missing.insert(shown)),
            Some(other) => different
                .extend(account.difference(other, version).map(|it| format!("{shown} ({it})"))),
        }
    }
    let kinds = [("are not imported", missing), ("differ from the cluster's", different)];
    kinds.into_iter().filter(|(_, users)| !users.is_empty()).map(|(fault, users)| {
        let n_others = users.len().saturating_sub(MAX_LISTED_USERS);
        let others = (n_others > 0).then(|| format!("and {n_others} more"));
        format!(
            "these users of the source {fault}: {}; pass the source's ACL file, or the output of \
             ACL LIST, to --users-file or auth.usersSecret",
            Vec::from_iter(users.into_iter().take(MAX_LISTED_USERS).chain(others)).join(", ")
        )
    })
}

struct Account<'a> {
    /// The flags and the hashes of the passwords.
    login: BTreeSet<&'a str>,
    /// `None` if the line has to be rewritten for ringkv, as one with a selector does.
    rules: Option<Rules>,
}

impl<'a> Account<'a> {
    /// Also returns the user's name.
    fn parse(line: &'a [u8]) -> Option<(&'a [u8], Self)> {
        let mut words = line.split(|byte| *byte == b' ');
        let name = words.nth(1)?;
        let is_login = |it: &&str| it.starts_with('#') || matches!(*it, "on" | "off" | "nopass");
        let (login, rest): (Vec<_>, Vec<_>) =
            words.filter_map(|word| str::from_utf8(word).ok()).partition(is_login);
        let mut rules = RulesBuilder::default();
        // A rule for a command that ringkv does not know has no effect.
        let is_valid = |rule| matches!(rules.apply(rule), Ok(()) | Err(RuleError::UnknownName(_)));
        let rules = rest.into_iter().all(is_valid).then(|| rules.finish().ok()).flatten();
        Some((name, Self { login: login.into_iter().collect(), rules }))
    }

    fn only_reads(&self) -> bool {
        let mut writes = COMMANDS.iter().filter(|spec| spec.kind == Kind::Write);
        self.rules.as_ref().is_some_and(|rules| !writes.any(|it| rules.allows(it.operation())))
    }

    /// What is different about this user of the source in the cluster.
    fn difference(&self, in_cluster: &Self, version: Version) -> Option<&'static str> {
        // ringkv refuses `nopass`, so such a user is either turned off or given a password.
        let has_password = !self.login.contains("nopass");
        if !in_cluster.login.contains("on") {
            return has_password.then_some("turned off");
        } else if has_password && !self.login.is_subset(&in_cluster.login) {
            return Some("passwords");
        }
        let (one, other) = self.rules.as_ref().zip(in_cluster.rules.as_ref())?;
        let differ = |describe: fn(&Rules) -> String| {
            let [one, other] = [one, other].map(describe);
            BTreeSet::from_iter(one.split(' ')) != BTreeSet::from_iter(other.split(' '))
        };
        let is_comparable = |spec: &&CommandSpec| {
            let is_plain = !spec.is_container() && !spec.name.contains('.');
            version >= VERBATIM_RULES || is_plain && parse_version(spec.since) <= version
        };
        let mut commands = COMMANDS.iter().filter(is_comparable).flat_map(CommandSpec::operations);
        let kinds = [
            ("keys", differ(Rules::describe_keys)),
            // Redis 6.0 has no rules for channels.
            ("channels", version > [6, 0] && differ(Rules::describe_channels)),
            ("commands", commands.any(|it| one.allows(it) != other.allows(it))),
        ];
        kinds.into_iter().find_map(|(kind, differs)| differs.then_some(kind))
    }
}
