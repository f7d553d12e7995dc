//! Shell. Files that are cut short and single bits that are flipped. A server may refuse to start,
//! with the remedy; it may answer a key with an error; it must not serve anything wrong.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use kvnode::contents::{self, Answer};
use shard_api::NodeState;

use super::book::State;
use super::solo::Solo;
use super::{Progress, copy, facts, files_below};
use crate::random::Random;

/// Commands before the server is killed.
const COMMANDS: u32 = 120;
/// How much is written before, where there are to be tables besides the journal.
const TABLES_BYTES: u32 = 24 << 20;
/// How long a damaged server may take to say what is wrong.
const SAYS_WITHIN: Duration = Duration::from_secs(10);
/// What a refusal has to hold, besides a path below the data directory.
const REMEDIES: [&str; 6] =
    ["restore", "choose", "check", "start the version", "use the version", "free some"];
/// Exit code of refused storage.
const STORAGE: i32 = 74;
/// Where starts in this process work: each waits for many fsyncs, and nothing there is about a
/// disk.
const IN_MEMORY: &str = "/dev/shm";

/// What came of a damage, from what is fine to what must not be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// Everything is right: the damage was in what nobody needs, or there is a second copy.
    Harmless,
    /// It refused to start, and said what to do.
    Refused,
    /// It serves nothing, and says why.
    NotServing,
    /// Some keys are answered with an error, all others are right.
    ErrorAnswers,
    /// It ended, and did not say what to do.
    EndedUnclear,
    /// An acknowledged write is gone, and nobody is told; or its state before that is back.
    SilentLoss,
    /// What nobody ever wrote.
    WrongValue,
}

/// How often which damage had which effect, with an example where that is more than a refusal.
#[derive(Clone, Debug, Default)]
pub struct Summary(BTreeMap<String, (u32, String)>);

impl Summary {
    fn add(&mut self, file: &Path, damage: &str, (effect, text): &(Effect, String)) {
        let kind = damage.split(':').next().unwrap_or_default();
        let what = format!("{}, {kind}: {effect:?}", kind_of(file));
        let example = if *effect > Effect::Refused { text } else { "" };
        self.0.entry(what).or_insert((0, example.to_owned())).0 += 1;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} damages", self.0.values().map(|(count, _)| count).sum::<u32>())?;
        self.0
            .iter()
            .try_for_each(|(what, (count, example))| write!(f, "\n    {what} {count} {example}"))
    }
}

/// Damages the files of a server that was killed, so many times.
///
/// # Errors
/// Something wrong was served.
pub async fn run(
    seed: u64,
    count: u32,
    directory: &Path,
    progress: &mut Progress,
) -> anyhow::Result<Summary> {
    let (mut random, mut summary) = (Random::new(seed), Summary::default());
    for with_tables in [false, true] {
        let template = directory.join(format!("tables-{with_tables}"));
        let mut killed = Solo::prepare(directory, &template).await?;
        killed.create().await?;
        if with_tables {
            killed.fill(TABLES_BYTES).await?;
        }
        ensure!(killed.write(COMMANDS).await?, "it does not answer any more");
        let said = killed.server.state().await?;
        killed.server.kill()?;
        let files = files_below(&template)?;
        let is_journal = |path: &Path| path.extension().is_some_and(|it| it == "jnl");
        let journals: Vec<_> = files.iter().filter(|path| is_journal(path)).collect();
        ensure!(!journals.is_empty(), "the engine has no journal");
        for number in 0..count as usize / 2 {
            // Every file in turn, and a journal every other time.
            let file = match number % 2 {
                0 => journals[number / 2 % journals.len()],
                _ => &files[number / 2 % files.len()],
            };
            let data = directory.join("data");
            copy(&template, &data)?;
            let is_cut = random.once_in(3);
            let damage = damage(&data.join(file), is_cut, &mut random)?;
            let mut solo = Solo::prepare(directory, &data).await?;
            solo.go_on_from(&killed);
            solo.server.start()?;
            let found = effect(&mut solo, &said).await;
            let found = found.with_context(|| format!("{}, {damage}", file.display()))?;
            solo.server.kill()?;
            summary.add(file, &damage, &found);
            progress.tell(&summary);
            ensure!(
                found.0 <= Effect::EndedUnclear,
                "{found:?}: {}, {damage} (seed {seed})",
                file.display()
            );
        }
    }
    Ok(summary)
}

/// Flips so many bits, one at a time, as many in one kind of file as in another, in what a stopped
/// server has left. Each is followed by a start in this process and a read of everything.
///
/// # Errors
/// Something was served that is not what was written, or an error does not name the file.
pub fn flip(seed: u64, count: u32, progress: &mut Progress) -> anyhow::Result<Summary> {
    let in_memory = Path::new(IN_MEMORY);
    let place = if in_memory.is_dir() { in_memory.to_owned() } else { std::env::temp_dir() };
    let place = tempfile::tempdir_in(place)?;
    let [template, data] = ["template", "data"].map(|name| place.path().join(name));
    contents::make(&data).map_err(|error| anyhow!(error))?;
    copy(&data, &template)?;
    let whole = contents::read(&data).map_err(|error| anyhow!(error))?;
    let mut kinds: BTreeMap<&str, Vec<PathBuf>> = BTreeMap::new();
    for file in files_below(&template)? {
        if fs::read(template.join(&file))?.iter().any(|byte| *byte != 0) {
            kinds.entry(kind_of(&file)).or_default().push(file);
        }
    }
    let kinds: Vec<_> = kinds.values().collect();
    let (mut random, mut summary) = (Random::new(seed), Summary::default());
    for number in 0..count as usize {
        let files = kinds[number % kinds.len()];
        let file = &files[number / kinds.len() % files.len()];
        copy(&template, &data)?;
        let damage = damage(&data.join(file), false, &mut random)?;
        let found = compare(&data.join(file), &whole, contents::read(&data));
        summary.add(file, &damage, &found);
        progress.tell(&summary);
        let is_fine = found.0 <= Effect::ErrorAnswers;
        ensure!(is_fine, "{found:?}: {}, {damage} (seed {seed})", file.display());
    }
    Ok(summary)
}

/// Cuts a file short or flips one bit of it, within what it holds; what was done.
fn damage(path: &Path, is_cut: bool, random: &mut Random) -> anyhow::Result<String> {
    let bytes = fs::read(path)?;
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1);
    let file = File::options().write(true).open(path)?;
    if is_cut {
        let length = random.next() % used;
        file.set_len(length)?;
        return Ok(format!("cut short: to {length} bytes"));
    }
    let bit = random.next() % (8 * used);
    let byte = bytes.get(usize::try_from(bit / 8)?).copied().unwrap_or(0);
    file.write_all_at(&[byte ^ 1 << (bit % 8)], bit / 8)?;
    Ok(format!("a bit flipped: number {bit}"))
}

/// What a file is for, by its name.
fn kind_of(path: &Path) -> &'static str {
    let text = path.to_string_lossy();
    match text.rsplit('/').next().unwrap_or_default() {
        name if name.ends_with(".jnl") => "journal",
        "SYNCED" => "word of the last sync",
        "FORMAT" => "format",
        "current" => "pointer to a list of tables",
        "version" => "the engine's version",
        "LOCK" | "lock" => "lock",
        _ if text.contains("tables/") => "table",
        name if name.starts_with('v') => "list of tables",
        _ => "other",
    }
}

/// What a damaged server does and serves, held against what it had said and done.
async fn effect(solo: &mut Solo, said: &NodeState) -> anyhow::Result<(Effect, String)> {
    let says = |state: &NodeState| state.admitted || state.ring_epoch != said.ring_epoch;
    match solo.server.answers_or_ends(SAYS_WITHIN, says).await {
        Ok(Ok(state)) if !state.admitted => {
            return Ok((Effect::NotServing, state.admission_error.unwrap_or_default()));
        }
        Ok(Ok(state)) => {
            if let Err(error) = facts::require_remembered(said, &state) {
                return Ok((Effect::SilentLoss, error));
            }
        }
        Ok(Err(_)) => return refusal(solo).await,
        Err(error) => return Ok((Effect::NotServing, format!("{error:#}"))),
    }
    let Some(seen) = solo.read().await else { return refusal(solo).await };
    let effects = seen.into_iter().map(|(key, seen)| {
        let (book, text) = (&solo.writer.book, format!("{key} is {seen:?}"));
        match seen {
            Err(_) => (Effect::ErrorAnswers, text),
            Ok(state) if book.known(&key) == Some(&state) => (Effect::Harmless, String::new()),
            Ok(state) if state == State::Absent || book.had(&key, &state) => {
                (Effect::SilentLoss, text)
            }
            Ok(_) => (Effect::WrongValue, text),
        }
    });
    Ok(effects.max().unwrap_or((Effect::Harmless, String::new())))
}

/// Whether a server that has ended, or is about to, said what to do.
async fn refusal(solo: &mut Solo) -> anyhow::Result<(Effect, String)> {
    let status = solo.server.wait_end().await?;
    let (output, data) = (solo.server.output(), solo.server.data.display().to_string());
    let last = output.lines().last().unwrap_or_default().to_owned();
    if status.code() == Some(STORAGE) && last.contains(&data) && says_what_to_do(&last) {
        return Ok((Effect::Refused, last));
    }
    Ok((Effect::EndedUnclear, format!("{status}: {output}")))
}

fn says_what_to_do(refusal: &str) -> bool {
    REMEDIES.iter().any(|remedy| refusal.contains(remedy))
}

/// What a start on a damaged file serves, held against what there was. Errors have to name the
/// file.
fn compare(file: &Path, whole: &[Answer], seen: Result<Vec<Answer>, String>) -> (Effect, String) {
    let file = file.display().to_string();
    let seen = match seen {
        Ok(seen) => seen,
        Err(text) if text.contains(&file) && says_what_to_do(&text) => {
            return (Effect::Refused, text);
        }
        Err(text) => return (Effect::EndedUnclear, text),
    };
    let wrong = whole.iter().zip(seen).filter(|(whole, seen)| *whole != seen);
    let effects = wrong.map(|(whole, seen)| match seen {
        Ok(seen) => (Effect::WrongValue, format!("{seen} and not {whole:?}")),
        Err(text) if text.contains(&file) => (Effect::ErrorAnswers, text),
        Err(text) => (Effect::EndedUnclear, text),
    });
    effects.max().unwrap_or((Effect::Harmless, String::new()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_is_served() {
        flip(1, 200, &mut Progress::start()).unwrap();
    }
}
