//! Pure. Replaces the long scripts of a request with their digests on the way to a shard.
//!
//! If a header says [`has_digests`](crate::Header::has_digests), each long script is either a text,
//! which the shard caches, or the SHA-1 of one. The shard restores the request as soon as it has
//! decoded it. If it cannot, it refuses the request's slot, which preserves the order of pipelines
//! like any other refusal.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use resp::Command;
use resp::redis::{MAX_SCRIPT_BYTES, ScriptCache, ScriptSource, Sha, mentions_publish};

use super::parse_number;

/// The sizes of the scripts that are replaced. Shorter ones are cheaper to send than to replace,
/// and longer ones cannot run.
pub const SCRIPT_BYTES: RangeInclusive<usize> = 512..=MAX_SCRIPT_BYTES;

/// Replaces the scripts for which `digest_of` returns a digest, because the shard should have
/// cached them. Returns `None` if the frame must be sent without `has_digests`.
pub fn abbreviate(frame: &Bytes, mut digest_of: impl FnMut(&[u8]) -> Option<Sha>) -> Option<Bytes> {
    let request = Command::from_frame(frame)?;
    let positions = positions(&request);
    // A refused slot does not hold back a later script that uses no key and only publishes.
    let may_be_overtaken = positions.iter().any(|position| has_no_keys(&request, *position))
        && mentions_publish(frame);
    let is_ambiguous = positions.iter().any(|at| request.arg(*at).is_some_and(resembles_digest));
    if positions.is_empty() || may_be_overtaken || is_ambiguous {
        return None;
    }
    let digests = positions.into_iter().filter_map(|at| Some((at, digest_of(request.arg(at)?)?)));
    let digests = Vec::from_iter(digests);
    let mut args = Vec::from_iter(request.args());
    for (position, digest) in &digests {
        *args.get_mut(*position)? = digest;
    }
    Some(Command::new(&args).into_raw())
}

/// Rewrites the frame of an EVALSHA or `EVALSHA_RO` with the text of its script.
pub fn expand_call(frame: &Bytes, source: &ScriptSource) -> Option<Bytes> {
    Some(as_eval(&Command::from_frame(frame)?, &source.text))
}

/// Equals [`expand_call`] followed by [`abbreviate`], but does not read the text. The script must
/// be one that the shard should have cached.
pub fn abbreviate_call(frame: &Bytes, source: &ScriptSource) -> Option<Bytes> {
    let call = Command::from_frame(frame)?;
    let may_be_overtaken = has_no_keys(&call, 1) && (source.may_publish || mentions_publish(frame));
    (!may_be_overtaken).then(|| as_eval(&call, &source.sha))
}

/// Turns an EVALSHA or `EVALSHA_RO` into an EVAL or `EVAL_RO` of `script`.
fn as_eval(call: &Command, script: &[u8]) -> Bytes {
    let name = if call.name_is("EVALSHA") { "EVAL" } else { "EVAL_RO" };
    let args = [name.as_bytes(), script].into_iter().chain(call.args().skip(2));
    Command::new(&Vec::from_iter(args)).into_raw()
}

fn has_no_keys(request: &Command, script_position: usize) -> bool {
    request.arg(script_position + 1) == Some(b"0")
}

const fn resembles_digest(script: &[u8]) -> bool {
    script.len() == size_of::<Sha>()
}

/// Finds the digests and the scripts of [`SCRIPT_BYTES`] in a command or an [`exec`](super::exec).
pub fn positions(request: &Command) -> Vec<usize> {
    let script_in = |mut command: Range<usize>| {
        let is_eval = ["EVAL", "EVAL_RO"].iter().any(|name| request.arg_is(command.start, name));
        let position = command.nth(1).filter(|_| is_eval)?;
        let script = request.arg(position)?;
        (resembles_digest(script) || SCRIPT_BYTES.contains(&script.len())).then_some(position)
    };
    if !request.name_is("RINGKV.EXEC") {
        return Vec::from_iter(script_in(0..request.len()));
    }
    let count = |index| {
        let count = usize::try_from(parse_number(request.arg(index)?)?).ok();
        count.filter(|count| *count <= request.len())
    };
    let mut positions = Vec::new();
    let mut index = count(1).map_or(usize::MAX, |n_watched| 2 + 2 * n_watched);
    while let Some(n_args) = count(index) {
        let end = index + 1 + n_args;
        positions.extend(script_in(index + 1..end));
        index = end;
    }
    positions
}

/// Restores the scripts at these positions, and caches the texts among them. Returns `None` if a
/// script is missing, or if the request would exceed `max_bytes`.
pub fn restore(
    request: &Command,
    positions: &[usize],
    cache: &mut ScriptCache,
    max_bytes: usize,
) -> Option<Command> {
    let mut args = Vec::from_iter(request.args());
    let mut texts = Vec::new();
    let mut n_bytes = request.raw().len();
    for position in positions {
        let word = *args.get(*position)?;
        if let Ok(digest) = Sha::try_from(word) {
            let text = cache.get(&digest).filter(|text| n_bytes + text.len() <= max_bytes)?;
            n_bytes += text.len();
            texts.push((*position, text));
        } else {
            cache.insert(word);
        }
    }
    for (position, text) in &texts {
        *args.get_mut(*position)? = text;
    }
    Some(cache.encode(&args, n_bytes))
}

#[cfg(test)]
mod tests {
    use resp::commands::Role;
    use resp::redis::{Transaction, WatchedKey, script_digest, script_sha};

    use super::super::exec;
    use super::*;

    fn shorten(frame: &Bytes, is_known: bool) -> Option<Command> {
        let digest_of = |text: &[u8]| is_known.then(|| script_digest(text));
        Command::from_frame(&abbreviate(frame, digest_of)?)
    }

    #[test]
    fn a_request_is_restored_exactly_once_its_scripts_are_cached() {
        let eval = Command::new(&["eval", &"a".repeat(600), "1", "k"]);
        let read = Command::new(&["EVAL_RO", &"b".repeat(600), "0"]);
        let watched = vec![WatchedKey::new("EVAL".into(), 1)];
        let queued = vec![eval.clone(), Command::new(&["GET", "EVAL"]), read];
        for frame in [eval, exec(&Transaction::new(watched, queued))].map(Command::into_raw) {
            let mut cache = ScriptCache::default();
            let mut restore =
                |request, max_bytes| restore(request, &positions(request), &mut cache, max_bytes);
            let [full, short] = &[false, true].map(|is_known| shorten(&frame, is_known).unwrap());
            assert!(short.raw().len() < 300, "{short:?}");
            assert_eq!(restore(short, usize::MAX), None);
            for request in [full, short] {
                assert_eq!(restore(request, usize::MAX).unwrap().raw(), &frame);
            }
            assert_eq!(restore(short, frame.len() - 1), None);
        }
    }

    #[test]
    fn a_pinned_call_is_sent_like_its_eval_and_needs_no_cache() {
        for (word, count, argument, role, name) in [
            ("a", "0", "k", Role::Write, "EVAL"),
            ("a", "1", "k", Role::Read, "EVAL_RO"),
            ("a", "0", "publish", Role::Write, "EVAL"),
            ("publish", "0", "k", Role::Write, "EVAL"),
            ("publish", "1", "k", Role::Write, "EVAL"),
        ] {
            let text = word.repeat(600);
            let call = Command::new(&["evalsha", &script_sha(text.as_bytes()), count, argument]);
            let mut cache = ScriptCache::default();
            cache.insert(text.as_bytes());
            let (call, source, _) = cache.pin(call, role);
            drop(cache);
            let source = source.unwrap();
            let eval = Command::new(&[name, &text, count, argument]).into_raw();
            let expected = shorten(&eval, true).map(Command::into_raw);
            assert_eq!(abbreviate_call(call.raw(), &source), expected);
            assert_eq!(expand_call(call.raw(), &source), Some(eval));
        }
    }

    #[test]
    fn other_requests_are_not_abbreviated() {
        let eval = |text: String| Command::new(&["EVAL", &text, "0"]);
        let ambiguous = vec![eval("a".repeat(600)), eval("a".repeat(size_of::<Sha>()))];
        for request in [
            eval("a".repeat(SCRIPT_BYTES.start() - 1)),
            eval("a".repeat(SCRIPT_BYTES.end() + 1)),
            eval("PUBLISH".repeat(100)),
            Command::new(&["SET", "EVAL", &"a".repeat(600)]),
            exec(&Transaction::new(Vec::new(), ambiguous)),
        ] {
            assert_eq!(shorten(request.raw(), true), None);
        }
    }
}
