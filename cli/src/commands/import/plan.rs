//! Pure. The plan that `ringkv import --check` prints.

use import::{Size, Survey, User};

use crate::output::humanize::{bytes, count, quote, table};

/// Each section starts with an empty line.
pub(super) fn describe(plan: &Survey) -> String {
    [prefixes(plan), users(plan.users.as_deref().unwrap_or_default()), settings(plan)].concat()
}

fn prefixes(plan: &Survey) -> String {
    let row = |name: String, size: Size| vec![name, count(size.keys), bytes(size.bytes)];
    let mut rows = Vec::from_iter(plan.prefixes.iter().map(|it| {
        // A word that starts with a dash would be taken for an option.
        let separator = if it.pattern.starts_with('-') { '=' } else { ' ' };
        let pattern = quote(it.pattern.as_bytes());
        row(format!("--db {} --only{separator}{pattern}", it.database), it.size)
    }));
    if rows.is_empty() {
        return String::new();
    }
    rows.extend((plan.others.keys > 0).then(|| row("other keys".to_owned(), plan.others)));
    let remark = match plan.is_exact {
        true => "",
        false => "there are too many prefixes to count, so these may have more keys\n",
    };
    format!("\n{}{remark}", table(&["PREFIX", "KEYS", "SIZE"], &rows))
}

fn users(users: &[User]) -> String {
    if users.is_empty() {
        return String::new();
    }
    let lines = users.iter().map(|User { name, keys, refused, .. }| {
        let keys = if keys.is_empty() { "no keys".to_owned() } else { keys.join(" ") };
        match refused.join(" and ") {
            refused if refused.is_empty() => format!("  {name}: {keys}\n"),
            refused => format!("  {name}: {keys} (rewrite its line without {refused})\n"),
        }
    });
    format!(
        "\nusers: pass the source's ACL file, or the output of ACL LIST, to --users-file or \
         auth.usersSecret\n{}",
        String::from_iter(lines)
    )
}

fn settings(plan: &Survey) -> String {
    if plan.settings.is_empty() {
        return String::new();
    }
    let lines = plan.settings.iter().map(|it| {
        let who = if it.is_adopted { "the import runs" } else { "needs" };
        format!("  {}: {who} {}\n", it.name, it.remedy)
    });
    format!("\nsettings that differ:\n{}", String::from_iter(lines))
}
