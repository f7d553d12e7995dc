//! Pure. Describes the changes of a key for `ringkv backup history`.

use backup::BackupId;
use backup::archive::{Effect, History, HistoryQuery, KeyChange, format_time};
use serde_json::{Value, json};

use super::archives::period;
use crate::output::humanize::{self, quote};

/// A counter changes at every point. The JSON output has all changes.
const MAX_ROWS_SHOWN: usize = 50;

/// `source` is the start of the shell command that restores from the same location.
pub(super) fn report(histories: &[History], query: &HistoryQuery, source: &str) -> (Value, String) {
    let mut documents = Vec::new();
    let mut sections = Vec::new();
    for history in histories {
        let command =
            undo(&history.changes).map(|(id, overwrites)| command(id, overwrites, query, source));
        let changes = history.changes.iter().map(|change| {
            json!({
                "id": change.point,
                "time": format_time(change.point.unix_ms()),
                "change": word(change.effect),
                "before_id": change.before,
            })
        });
        documents.push(json!({
            "cluster_id": history.path.cluster_id,
            "lineage": history.path.lineage,
            "changes": Value::from_iter(changes),
            "gaps": Value::from_iter(history.gaps.iter().copied().map(period)),
            "restore_command": command,
        }));
        sections.push(text(history, query, command.as_deref()));
    }
    let key = String::from_utf8_lossy(&query.name);
    (json!({"key": key, "database": query.database, "archives": documents}), sections.join("\n"))
}

const fn word(effect: Effect) -> &'static str {
    match effect {
        Effect::Written => "written",
        Effect::Created => "created",
        Effect::Deleted => "deleted",
        Effect::Expired => "expired",
        Effect::Flushed => "flushed",
        Effect::Lost => "lost",
    }
}

fn text(history: &History, query: &HistoryQuery, command: Option<&str>) -> String {
    let changes = history.changes.iter().map(|it| (it.point, word(it.effect), it.before));
    let gaps = history.gaps.iter().map(|(from, to)| (*to, "unknown", Some(*from)));
    let mut events = Vec::from_iter(changes.chain(gaps));
    events.sort_by_key(|(point, ..)| *point);
    let n_hidden = events.len().saturating_sub(MAX_ROWS_SHOWN);
    let rows = Vec::from_iter(events.into_iter().skip(n_hidden).map(|(point, what, before)| {
        let before = before.map_or_else(|| "-".to_owned(), |id| id.to_string());
        vec![format_time(point.unix_ms()), what.to_owned(), before]
    }));
    let mut text = format!(
        "archive {}: {} of {} in database {}\n",
        history.path,
        humanize::plural(history.changes.len() as u64, "change"),
        quote(&query.name),
        query.database
    );
    if !rows.is_empty() {
        text += &humanize::table(&["time", "change", "point before"], &rows);
    }
    if n_hidden > 0 {
        text += "--json also shows the older changes\n";
    }
    if !history.gaps.is_empty() {
        text += "unknown: the log of that period is incomplete, so the key may have changed\n";
    }
    if history.changes.iter().any(|it| it.effect == Effect::Lost) {
        text += "lost: the key's shard lost its data, so later points lack the key until it is \
                 written\n";
    }
    if let Some(command) = command {
        text += &format!("to restore the last value that was replaced or removed:\n  {command}\n");
    }
    text
}

/// The point before the last change that has lost a value, and whether the key has another by now.
fn undo(changes: &[KeyChange]) -> Option<(BackupId, bool)> {
    let mut before = None;
    // The key may be older than its first listed change.
    let mut exists = true;
    for change in changes {
        let has_lost_value = match change.effect {
            Effect::Created | Effect::Expired => false,
            Effect::Deleted => true,
            Effect::Written | Effect::Flushed | Effect::Lost => exists,
        };
        if has_lost_value {
            before = change.before;
        }
        exists = matches!(change.effect, Effect::Written | Effect::Created);
    }
    Some((before?, exists))
}

fn command(id: BackupId, overwrites: bool, query: &HistoryQuery, source: &str) -> String {
    let mut pattern = Vec::new();
    for byte in &query.name {
        pattern.extend(br"*?[\".contains(byte).then_some(b'\\'));
        pattern.push(*byte);
    }
    format!(
        "{source} --id {id} --db {} --only={}{}",
        query.database,
        quote(&pattern),
        if overwrites { " --overwrite" } else { "" }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_point_is_not_one_that_a_loss_has_left_without_the_key() {
        use Effect::{Created, Deleted, Flushed, Lost, Written};
        let id = |number: usize| -> BackupId {
            format!("20260314T03000{number}.000Z-5f0c91ab").parse().unwrap()
        };
        // Each expectation is the index of the change to undo, and whether that overwrites.
        for (effects, expected) in [
            (vec![Written, Lost], Some((1, false))),
            (vec![Lost, Written], Some((0, true))),
            (vec![Lost, Flushed], Some((0, false))),
            (vec![Lost, Written, Written], Some((2, true))),
            (vec![Lost, Deleted], Some((1, false))),
            (vec![Deleted, Lost, Written], Some((0, true))),
            (vec![Created], None),
        ] {
            let changes = Vec::from_iter(effects.iter().enumerate().map(|(index, effect)| {
                KeyChange { point: id(index + 1), before: Some(id(index)), effect: *effect }
            }));
            let expected = expected.map(|(index, overwrites)| (id(index), overwrites));
            assert_eq!(undo(&changes), expected, "{effects:?}");
        }
    }

    #[test]
    fn the_command_selects_only_the_key() {
        let id: BackupId = "20260314T030000.120Z-5f0c91ab".parse().unwrap();
        for (name, pattern) in [
            (&b"user:1"[..], "user:1"),
            (&b"a*[b]'"[..], r"'a\*\[b]'\'''"),
            (&b"\xff\n?"[..], r"$'\xff\n\\?'"),
        ] {
            let query = HistoryQuery { database: 3, name: name.to_vec(), since_ms: 0 };
            assert_eq!(
                command(id, false, &query, &format!("ringkv restore {}", quote(b"my backups"))),
                format!("ringkv restore 'my backups' --id {id} --db 3 --only={pattern}")
            );
        }
    }
}
