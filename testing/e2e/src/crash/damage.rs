//! Shell. Corrupts data files by truncating them or flipping a bit. A shard may refuse to start,
//! naming a remedy, or reply with errors for some keys, but it must never serve wrong data.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use kvnode::contents::{self, ReadResult};
use shard_api::ShardState;
use testkit::copy_directory;

use super::oracle::State;
use super::solo::Solo;
use super::{Progress, files_below, invariants};
use crate::random::Random;

/// Number of commands sent before the shard is killed.
const COMMANDS: u32 = 120;
/// Preload size that makes the engine flush SSTables in addition to the WAL.
const TABLES_BYTES: u32 = 24 << 20;
/// Timeout for a corrupted shard to report its state or exit.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A startup error must name a path in the data directory, and a remedy with one of these phrases.
const REMEDIES: [&str; 7] = [
    "restore",
    "choose",
    "check",
    "start the version",
    "use the version",
    "free some",
    "start it as",
];
/// Exit code for a storage error.
const STORAGE_EXIT_CODE: i32 = 74;
/// Where [`flip`] keeps its data. Opening a shard takes many fsyncs, which are cheap on a tmpfs.
const IN_MEMORY: &str = "/dev/shm";

/// The effect of a corruption, ordered from harmless to unacceptable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// All data is correct: the corrupted bytes were unused or redundant.
    Harmless,
    /// The shard refused to start and named a remedy.
    Refused,
    /// The shard runs, but does not serve.
    NotServing,
    /// Some keys return errors, and all others are correct.
    ErrorReplies,
    /// The shard failed without naming the path or a remedy.
    UnclearError,
    /// An acknowledged write was lost or rolled back without an error.
    SilentLoss,
    /// The shard served a value that was never written.
    WrongValue,
}

/// Counts of effects by file type and corruption, with an example of each effect worse than a
/// refusal.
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
        write!(f, "{} corruptions", self.0.values().map(|(count, _)| count).sum::<u32>())?;
        self.0
            .iter()
            .try_for_each(|(what, (count, example))| write!(f, "\n    {what} {count} {example}"))
    }
}

/// Corrupts a killed shard's files `count` times, restarting from a fresh copy each time.
///
/// # Errors
/// Fails if the shard silently loses data or serves a wrong value.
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
        ensure!(killed.write(COMMANDS).await?, "the shard stopped replying");
        let before = killed.shard.state().await?;
        killed.shard.kill()?;
        let files = files_below(&template)?;
        let is_wal = |path: &Path| path.extension().is_some_and(|it| it == "jnl");
        let wal_files: Vec<_> = files.iter().filter(|path| is_wal(path)).collect();
        ensure!(!wal_files.is_empty(), "the engine has no WAL file");
        for number in 0..count as usize / 2 {
            // Alternate between the WAL files and a rotation through all files.
            let file = match number % 2 {
                0 => wal_files[number / 2 % wal_files.len()],
                _ => &files[number / 2 % files.len()],
            };
            let data = directory.join("data");
            copy_directory(&template, &data)?;
            let is_cut = random.once_in(3);
            let damage = damage(&data.join(file), is_cut, &mut random)?;
            let mut solo = Solo::prepare(directory, &data).await?;
            solo.resume_from(&killed);
            solo.shard.start()?;
            let found = effect(&mut solo, &before).await;
            let found = found.with_context(|| format!("{}, {damage}", file.display()))?;
            solo.shard.kill()?;
            summary.add(file, &damage, &found);
            progress.report(&summary);
            ensure!(
                found.0 <= Effect::UnclearError,
                "{found:?}: {}, {damage} (seed {seed})",
                file.display()
            );
        }
    }
    Ok(summary)
}

/// Flips `count` bits in a stopped shard's files, one at a time and evenly across file types. After
/// each flip, opens the shard in this process and reads all of its data.
///
/// # Errors
/// Fails if a read returns wrong data, or an error does not name the corrupted file.
pub fn flip(seed: u64, count: u32, progress: &mut Progress) -> anyhow::Result<Summary> {
    let in_memory = Path::new(IN_MEMORY);
    let place = if in_memory.is_dir() { in_memory.to_owned() } else { std::env::temp_dir() };
    let place = tempfile::tempdir_in(place)?;
    let [template, data] = ["template", "data"].map(|name| place.path().join(name));
    contents::create(&data).map_err(|error| anyhow!(error))?;
    copy_directory(&data, &template)?;
    let expected = contents::read(&data).map_err(|error| anyhow!(error))?;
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
        copy_directory(&template, &data)?;
        let damage = damage(&data.join(file), false, &mut random)?;
        let found = compare(&data.join(file), &expected, contents::read(&data));
        summary.add(file, &damage, &found);
        progress.report(&summary);
        let is_fine = found.0 <= Effect::ErrorReplies;
        ensure!(is_fine, "{found:?}: {}, {damage} (seed {seed})", file.display());
    }
    Ok(summary)
}

/// Truncates a file or flips one bit, ignoring trailing zeros. Returns a description of the change.
fn damage(path: &Path, is_cut: bool, random: &mut Random) -> anyhow::Result<String> {
    let bytes = fs::read(path)?;
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1);
    let file = File::options().write(true).open(path)?;
    if is_cut {
        let length = random.next() % used;
        file.set_len(length)?;
        return Ok(format!("truncated: to {length} bytes"));
    }
    let bit = random.next() % (8 * used);
    let byte = bytes.get(usize::try_from(bit / 8)?).copied().unwrap_or(0);
    file.write_all_at(&[byte ^ 1 << (bit % 8)], bit / 8)?;
    Ok(format!("bit flip: bit {bit}"))
}

/// Classifies a file by its name.
fn kind_of(path: &Path) -> &'static str {
    let text = path.to_string_lossy();
    match text.rsplit('/').next().unwrap_or_default() {
        name if name.ends_with(".jnl") => "WAL",
        "SYNCED" => "sync marker",
        "FORMAT" => "format",
        "current" => "manifest pointer",
        "version" => "engine version",
        "LOCK" | "lock" => "lock",
        _ if text.contains("blobs/tables/") => "blob table",
        _ if text.contains("tables/") => "table",
        name if name.starts_with('v') => "manifest",
        _ => "other",
    }
}

/// Classifies a corrupted shard's behavior against its earlier state and acknowledged writes.
async fn effect(solo: &mut Solo, before: &ShardState) -> anyhow::Result<(Effect, String)> {
    let has_loaded_state =
        |state: &ShardState| state.admitted || state.ring_epoch != before.ring_epoch;
    match solo.shard.wait_state_or_exit(REPORT_TIMEOUT, has_loaded_state).await {
        Ok(Ok(state)) if !state.admitted => {
            return Ok((Effect::NotServing, state.admission_error.unwrap_or_default()));
        }
        Ok(Ok(state)) => {
            if let Err(error) = invariants::require_persisted(before, &state) {
                return Ok((Effect::SilentLoss, error));
            }
        }
        Ok(Err(_)) => return refusal(solo).await,
        Err(error) => return Ok((Effect::NotServing, format!("{error:#}"))),
    }
    let Some(observed) = solo.read().await else { return refusal(solo).await };
    let effects = observed.into_iter().map(|(key, observed)| {
        let (oracle, text) = (&solo.writer.oracle, format!("{key} is {observed:?}"));
        match observed {
            Err(_) => (Effect::ErrorReplies, text),
            Ok(state) if oracle.known(&key) == Some(&state) => (Effect::Harmless, String::new()),
            Ok(state) if state == State::Absent || oracle.had(&key, &state) => {
                (Effect::SilentLoss, text)
            }
            Ok(_) => (Effect::WrongValue, text),
        }
    });
    Ok(effects.max().unwrap_or((Effect::Harmless, String::new())))
}

/// Waits for the shard to exit, and checks whether its error names a path and a remedy.
async fn refusal(solo: &mut Solo) -> anyhow::Result<(Effect, String)> {
    let status = solo.shard.wait_exit().await?;
    let (output, data) = (solo.shard.output(), solo.shard.data.display().to_string());
    let last = output.lines().last().unwrap_or_default().to_owned();
    if status.code() == Some(STORAGE_EXIT_CODE) && last.contains(&data) && names_remedy(&last) {
        return Ok((Effect::Refused, last));
    }
    Ok((Effect::UnclearError, format!("{status}: {output}")))
}

fn names_remedy(refusal: &str) -> bool {
    REMEDIES.iter().any(|remedy| refusal.contains(remedy))
}

/// Compares the data read after a corruption with the original. Errors must name the file.
fn compare(
    file: &Path,
    expected: &[ReadResult],
    observed: Result<Vec<ReadResult>, String>,
) -> (Effect, String) {
    let file = file.display().to_string();
    let observed = match observed {
        Ok(observed) => observed,
        Err(text) if text.contains(&file) && names_remedy(&text) => {
            return (Effect::Refused, text);
        }
        Err(text) => return (Effect::UnclearError, text),
    };
    let wrong = expected.iter().zip(observed).filter(|(expected, observed)| *expected != observed);
    let effects = wrong.map(|(expected, observed)| match observed {
        Ok(observed) => (Effect::WrongValue, format!("{observed} instead of {expected:?}")),
        Err(text) if text.contains(&file) => (Effect::ErrorReplies, text),
        Err(text) => (Effect::UnclearError, text),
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
