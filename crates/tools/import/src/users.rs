//! Pure. Compares the users of a source with those of the cluster, by their lines of ACL LIST.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use resp::commands::{COMMANDS, CommandSpec, Kind, Rules, Selector};

use crate::status::{Version, parse_version};
use crate::survey::{User, is_login_rule, parse_rules};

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
    /// `None` if the line has to be rewritten for ringkv, or depends on Valkey's roles.
    rules: Option<Rules>,
}

impl<'a> Account<'a> {
    /// Also returns the user's name.
    fn parse(line: &'a [u8]) -> Option<(&'a [u8], Self)> {
        let mut words = line.split(|byte| *byte == b' ');
        let name = words.nth(1)?;
        let words = Vec::from_iter(words);
        let login = words.iter().filter(|word| is_login_rule(word));
        let login = login.filter_map(|word| str::from_utf8(word).ok()).collect();
        Some((name, Self { login, rules: parse_rules(&words) }))
    }

    fn only_reads(&self) -> bool {
        let mut writes = COMMANDS.iter().filter(|spec| spec.kind == Kind::Write);
        self.rules.as_ref().is_some_and(|rules| !writes.any(|it| rules.allows(it.operation())))
    }

    /// What is different about this user of the source in the cluster.
    fn difference(&self, in_cluster: &Self, version: Version) -> Option<&'static str> {
        // ringkv mostly refuses `nopass`, so such a user may be turned off or given a password.
        let has_password = !self.login.contains("nopass");
        if !in_cluster.login.contains("on") {
            return has_password.then_some("turned off");
        } else if has_password && !self.login.is_subset(&in_cluster.login) {
            return Some("passwords");
        }
        let (one, other) = self.rules.as_ref().zip(in_cluster.rules.as_ref())?;
        if one.selectors().len() != other.selectors().len() {
            return Some("selectors");
        }
        let pairs = || one.all().zip(other.all());
        let differ = |describe: fn(&Selector) -> String| {
            pairs().map(|(one, other)| [one, other].map(describe)).any(|[one, other]| {
                BTreeSet::from_iter(one.split(' ')) != BTreeSet::from_iter(other.split(' '))
            })
        };
        let is_comparable = |spec: &&CommandSpec| {
            let is_plain = !spec.is_container() && !spec.name.contains('.');
            version >= VERBATIM_RULES || is_plain && parse_version(spec.since) <= version
        };
        let mut commands = COMMANDS.iter().filter(is_comparable).flat_map(CommandSpec::operations);
        let kinds = [
            ("keys", differ(Selector::describe_keys)),
            // Redis 6.0 has no rules for channels.
            ("channels", version > [6, 0] && differ(Selector::describe_channels)),
            ("commands", commands.any(|it| pairs().any(|(a, b)| a.allows(it) != b.allows(it)))),
        ];
        kinds.into_iter().find_map(|(kind, differs)| differs.then_some(kind))
    }
}
