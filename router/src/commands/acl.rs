//! Pure. The subcommands of ACL that show, test and change users.

use std::borrow::Cow;
use std::collections::BTreeMap;

use resp::Command;
use resp::commands::{Denial, Kind, Selector, lookup, printable};
use resp::redis::{CommandResult, DEFAULT_USER, Reply};
use shard_api::{Account, NoPassword};

use crate::accounts::Directory;

/// An error shows this many bytes of a name.
const MAX_SHOWN_BYTES: usize = 128;

/// The users to set or, with `None`, to delete.
pub(crate) type Changes<'a> = Vec<(&'a str, Option<Account>)>;

/// Whether this is a well-formed ACL command that [`query`] answers.
pub(crate) fn is_query(command: &Command) -> bool {
    match command.len() {
        2 => command.arg_is(1, "LIST") || command.arg_is(1, "USERS"),
        3 => command.arg_is(1, "GETUSER"),
        _ => command.arg_is(1, "DRYRUN"),
    }
}

/// Whether this is a well-formed ACL command that [`change`] plans.
pub(crate) fn is_change(command: &Command) -> bool {
    command.len() > 2 && (command.arg_is(1, "SETUSER") || command.arg_is(1, "DELUSER"))
}

/// Answers ACL LIST, USERS, GETUSER or DRYRUN.
pub(crate) fn query(command: &Command, users: &BTreeMap<&str, &Account>) -> CommandResult {
    let name = command.arg(2).unwrap_or_default();
    let named = str::from_utf8(name).ok().and_then(|name| users.get(name));
    if command.arg_is(1, "LIST") {
        Ok(Reply::Array(users.iter().map(|(name, it)| Reply::text(it.describe(name))).collect()))
    } else if command.arg_is(1, "USERS") {
        Ok(Reply::Array(users.keys().map(|name| Reply::text(*name)).collect()))
    } else if command.arg_is(1, "GETUSER") {
        Ok(named.map_or(Reply::Null, |account| describe(account)))
    } else {
        let unknown = || format!("ERR User '{}' not found", printable(name, MAX_SHOWN_BYTES));
        dry_run(command, named.ok_or_else(unknown)?)
    }
}

fn describe(account: &Account) -> Reply {
    let rules = account.rights().rules();
    let mut fields = vec![
        ("flags", Reply::Set(account.flags().map(Reply::text).collect())),
        ("passwords", Reply::Array(account.hashes().map(Reply::text).collect())),
    ];
    fields.extend(fields_of(rules.root()));
    let selectors = rules.selectors().iter().map(|selector| map(fields_of(selector)));
    fields.push(("selectors", Reply::Array(selectors.collect())));
    map(fields)
}

fn fields_of(rules: &Selector) -> impl Iterator<Item = (&'static str, Reply)> {
    let fields = [
        ("commands", rules.describe_commands()),
        ("keys", rules.describe_keys()),
        ("channels", rules.describe_channels()),
    ];
    let databases = rules.databases().map(|_| ("databases", rules.describe_databases()));
    fields.into_iter().chain(databases).map(|(name, text)| (name, Reply::text(text)))
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
}

/// The user is taken to have selected a database in which it may run the command.
fn dry_run(command: &Command, account: &Account) -> CommandResult {
    let name = command.arg(3).unwrap_or_default();
    let unknown = || format!("ERR Command '{}' not found", printable(name, MAX_SHOWN_BYTES));
    let spec = lookup(name).filter(|spec| spec.kind != Kind::Internal).ok_or_else(unknown)?;
    let tried = command.slice(3..command.len()).filter(|tried| spec.has_arity(tried.len()));
    let tried = tried.ok_or_else(|| spec.arity_error())?;
    match account.rights().rules().check_anywhere(spec, &tried) {
        // Redis checks the patterns of SORT only when that runs.
        Ok(()) | Err(Denial::SortPattern) => Ok(Reply::Ok),
        Err(Denial::UnknownSubcommand(error)) => Err(error.into()),
        Err(denial) => Ok(Reply::text(format!("This user {}", denial.predicate()))),
    }
}

/// Plans ACL SETUSER or DELUSER, and returns its reply too.
pub(crate) fn change<'a>(
    command: &'a Command,
    directory: &Directory,
    no_password: NoPassword,
) -> Result<(Changes<'a>, Reply), Cow<'static, str>> {
    let is_set = command.arg_is(1, "SETUSER");
    let mut changes = Changes::new();
    for name in command.args().skip(2).take(if is_set { 1 } else { usize::MAX }) {
        let name = str::from_utf8(name).map_err(|_| "ERR Usernames must be text in UTF-8")?;
        let stored = directory.stored.get(name);
        // A stored user whom a line replaces can be deleted before that has happened.
        if name == DEFAULT_USER
            || directory.file.get(name).is_some() && (is_set || stored.is_none())
        {
            let action = if is_set { "changed" } else { "removed" };
            return Err(format!(
                "ERR The '{name}' user cannot be {action} by a command; edit the users file or the \
                 password"
            )
            .into());
        }
        if is_set && stored.is_some() && directory.replaced.contains(name) {
            return Err(format!("TRYAGAIN the former user '{name}' is being deleted").into());
        } else if is_set {
            let account = stored.cloned().unwrap_or_default();
            let account = account.with_rules(command.args().skip(3), no_password);
            let account =
                account.map_err(|it| format!("ERR Error in ACL SETUSER modifier: {it}"))?;
            changes.push((name, Some(account)));
        } else if stored.is_some() && changes.iter().all(|(other, _)| *other != name) {
            changes.push((name, None));
        }
    }
    let reply = if is_set { Reply::Ok } else { Reply::count(changes.len()) };
    Ok((changes, reply))
}
