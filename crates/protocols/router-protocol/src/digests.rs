//! Pure. Replaces the long scripts of a request with their digests on the way to a shard.
//!
//! `RINGKV.SCRIPTS <header> <arguments>...` wraps the whole request. The header holds the point by
//! which it was routed, and the positions of the scripts among its arguments. At each position is
//! either a text, which the shard caches, or the SHA-1 of one. The shard restores the request as
//! soon as it has decoded it. If it cannot, it refuses the point's slot, which preserves the order
//! of pipelines like any other refusal.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use resp::commands::split_confined;
use resp::redis::{ScriptCache, ScriptSource, Sha, mentions_publish};
use resp::{Command, Limits};
use ring::{Point, RingRange};

use super::{RangeRefusal, parse_number};

/// The name of the wrapper.
pub const NAME: &str = "RINGKV.SCRIPTS";
/// The sizes of the scripts that are replaced. Shorter ones are cheaper to send than to replace,
/// and longer ones cannot run.
pub const SCRIPT_BYTES: RangeInclusive<usize> = 512..=64 << 10;

const WRAPPER_ARGUMENTS: usize = 2;
const MISS: &str = " NOSCRIPT";

/// Wraps a frame. `digest_of` returns the digest of a script that the shard should have cached.
/// Returns `None` if the frame should be sent as it is.
pub fn abbreviate(
    frame: &Bytes,
    point: Point,
    mut digest_of: impl FnMut(&[u8]) -> Option<Sha>,
) -> Option<Bytes> {
    let request = Command::from_frame(frame)?;
    let positions = script_positions(&request)?;
    // A refused slot does not hold back a later script that uses no key and only publishes.
    let may_be_overtaken = positions.iter().any(|position| has_no_keys(&request, *position))
        && mentions_publish(frame);
    if positions.is_empty() || may_be_overtaken || is_too_long(&request) {
        return None;
    }
    let mut header = point.to_be_bytes().to_vec();
    let mut digests = Vec::new();
    for position in positions {
        header.extend(u32::try_from(position).ok()?.to_be_bytes());
        digests.extend(digest_of(request.arg(position)?).map(|digest| (position, digest)));
    }
    let mut args: Vec<_> = [NAME.as_bytes(), &header].into_iter().chain(request.args()).collect();
    for (position, digest) in &digests {
        *args.get_mut(WRAPPER_ARGUMENTS + position)? = digest;
    }
    Some(Command::new(&args).into_raw())
}

/// Rewrites the frame of an EVALSHA or `EVALSHA_RO`, in any database, with the text of its script.
pub fn expand_call(frame: &Bytes, source: &ScriptSource) -> Option<Bytes> {
    let call = Command::from_frame(frame)?;
    Some(Command::new(&Vec::from_iter(eval_args(&call, &source.text))).into_raw())
}

/// Equals [`expand_call`] followed by [`abbreviate`], but does not read the text. The script must
/// be one that the shard should have cached.
pub fn abbreviate_call(frame: &Bytes, point: Point, source: &ScriptSource) -> Option<Bytes> {
    let call = Command::from_frame(frame)?;
    let position = name_position(&call) + 1;
    let may_be_overtaken =
        has_no_keys(&call, position) && (source.may_publish || mentions_publish(frame));
    if may_be_overtaken || is_too_long(&call) {
        return None;
    }
    let header =
        [&point.to_be_bytes()[..], &u32::try_from(position).ok()?.to_be_bytes()[..]].concat();
    let args = [NAME.as_bytes(), &header[..]].into_iter().chain(eval_args(&call, &source.sha));
    Some(Command::new(&Vec::from_iter(args)).into_raw())
}

/// The arguments of an EVALSHA or `EVALSHA_RO`, as those of an EVAL or `EVAL_RO` of `script`.
fn eval_args<'a>(call: &'a Command, script: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let first = name_position(call);
    let name = if call.arg_is(first, "EVALSHA") { "EVAL" } else { "EVAL_RO" };
    call.args().take(first).chain([name.as_bytes(), script]).chain(call.args().skip(first + 2))
}

/// The position of the command's name, which follows the database if there is one.
fn name_position(request: &Command) -> usize {
    if request.name_is("RINGKV.IN") || request.name_is("RINGKV.ALONE") { 2 } else { 0 }
}

fn has_no_keys(request: &Command, script_position: usize) -> bool {
    request.arg(script_position + 1).is_some_and(|count| split_confined(count).0 == b"0")
}

fn is_too_long(request: &Command) -> bool {
    WRAPPER_ARGUMENTS + request.len() > Limits::default().max_args
}

/// Finds the scripts of [`SCRIPT_BYTES`] in a command or an [`exec`](super::exec), in any database.
fn script_positions(request: &Command) -> Option<Vec<usize>> {
    let script_in = |mut command: Range<usize>| {
        let is_eval = ["EVAL", "EVAL_RO"].iter().any(|name| request.arg_is(command.start, name));
        let position = command.nth(1).filter(|_| is_eval)?;
        SCRIPT_BYTES.contains(&request.arg(position)?.len()).then_some(position)
    };
    let first = name_position(request);
    if !request.arg_is(first, "RINGKV.EXEC") {
        return Some(Vec::from_iter(script_in(first..request.len())));
    }
    let count = |index| usize::try_from(parse_number(request.arg(index)?)?).ok();
    let mut positions = Vec::new();
    let mut index = first + 2 + 2 * count(first + 1)?;
    while index < request.len() {
        let end = index + 1 + count(index)?;
        positions.extend(script_in(index + 1..end));
        index = end;
    }
    Some(positions)
}

/// Restores the request in a wrapper, and caches its texts. Returns `None` if a script is missing,
/// if the request would exceed `max_bytes`, or if the wrapper is malformed.
pub fn restore(wrapper: &Command, cache: &mut ScriptCache, max_bytes: usize) -> Option<Command> {
    let (_, positions) = parse_header(wrapper)?;
    let mut args: Vec<_> = wrapper.args().skip(WRAPPER_ARGUMENTS).collect();
    let mut texts = Vec::new();
    let mut n_bytes = wrapper.raw().len();
    for position in positions.iter().map(|bytes| u32::from_be_bytes(*bytes) as usize) {
        let word = *args.get(position)?;
        if let Ok(digest) = Sha::try_from(word) {
            let text = cache.get(&digest).filter(|text| n_bytes + text.len() <= max_bytes)?;
            n_bytes += text.len();
            texts.push((position, text));
        } else {
            cache.insert(word);
        }
    }
    for (position, text) in &texts {
        *args.get_mut(*position)? = text;
    }
    Some(cache.encode(&args, n_bytes))
}

/// Returns the point, and at least one position. The positions ascend.
fn parse_header(wrapper: &Command) -> Option<(Point, &[[u8; 4]])> {
    let (point, positions) = wrapper.arg(1)?.split_first_chunk()?;
    let (positions @ [_, ..], []) = positions.as_chunks() else { return None };
    let is_ascending = positions.is_sorted_by(|position, next| position < next);
    is_ascending.then_some((Point(u128::from_be_bytes(*point)), positions))
}

/// For a wrapper that was not restored, returns the slot to block and the text of the error, which
/// is a [`RangeRefusal::Frozen`]. Returns `None` if the header is malformed.
pub fn miss(wrapper: &Command) -> Option<(RingRange, String)> {
    let slot = parse_header(wrapper)?.0.slot();
    Some((slot, format!("{}{MISS}", RangeRefusal::Frozen(slot).text_for_router())))
}

/// Whether an encoded refusal is a [`miss`].
pub fn is_miss(refusal: &[u8]) -> bool {
    refusal.trim_ascii_end().ends_with(MISS.as_bytes())
}

#[cfg(test)]
mod tests {
    use resp::commands::Role;
    use resp::redis::{Transaction, WatchedKey, script_digest, script_sha};

    use super::super::{alone, exec, in_database};
    use super::*;

    fn wrap(frame: &Bytes, is_known: bool) -> Option<Command> {
        let digest_of = |text: &[u8]| is_known.then(|| script_digest(text));
        Command::from_frame(&abbreviate(frame, Point::MAX, digest_of)?)
    }

    #[test]
    fn a_request_is_restored_exactly_once_its_scripts_are_cached() {
        let eval = Command::new(&["eval", &"a".repeat(600), "1", "k"]);
        let read = Command::new(&["EVAL_RO", &"b".repeat(600), "0"]);
        let watched = vec![WatchedKey { key: "EVAL".into(), version: 1 }];
        let queued = vec![eval.clone(), Command::new(&["GET", "EVAL"]), read];
        for plain in [eval, exec(&Transaction::new(watched, queued))].map(Command::into_raw) {
            for frame in [in_database(&plain, 3), alone::frame(&plain, 0), plain] {
                let mut cache = ScriptCache::default();
                let short = wrap(&frame, true).unwrap();
                assert!(short.raw().len() < 300, "{short:?}");
                assert_eq!(restore(&short, &mut cache, usize::MAX), None);
                for wrapper in [&wrap(&frame, false).unwrap(), &short] {
                    assert_eq!(restore(wrapper, &mut cache, usize::MAX).unwrap().raw(), &frame);
                }
                assert_eq!(restore(&short, &mut cache, frame.len() - 1), None);
            }
        }
    }

    #[test]
    fn a_pinned_call_is_sent_like_its_eval_and_needs_no_cache() {
        for (word, count, argument, role, name) in [
            ("a", "0", "k", Role::Write, "EVAL"),
            ("a", "1@1", "k", Role::Read, "EVAL_RO"),
            ("a", "0", "publish", Role::Write, "EVAL"),
            ("publish", "0@1", "k", Role::Write, "EVAL"),
            ("publish", "1", "k", Role::Write, "EVAL"),
        ] {
            let text = word.repeat(600);
            let call = Command::new(&["evalsha", &script_sha(text.as_bytes()), count, argument]);
            let mut cache = ScriptCache::default();
            cache.insert(text.as_bytes());
            let (call, source, _) = cache.pin(call, role);
            drop(cache);
            let source = source.unwrap();
            let plain =
                [call, Command::new(&[name, &text, count, argument])].map(Command::into_raw);
            let tagged = plain.each_ref().map(|frame| in_database(frame, 3));
            for [call, eval] in [plain, tagged] {
                let expected = wrap(&eval, true).map(Command::into_raw);
                assert_eq!(abbreviate_call(&call, Point::MAX, &source), expected);
                assert_eq!(expand_call(&call, &source), Some(eval));
            }
        }
    }

    #[test]
    fn other_requests_are_not_wrapped() {
        for args in [
            ["EVAL", &"a".repeat(SCRIPT_BYTES.start() - 1), "0"],
            ["EVAL", &"a".repeat(SCRIPT_BYTES.end() + 1), "0"],
            ["EVAL", &"PUBLISH".repeat(100), "0"],
            ["EVAL", &"PUBLISH".repeat(100), "0@1"],
            ["SET", "EVAL", &"a".repeat(600)],
        ] {
            assert_eq!(wrap(Command::new(&args).raw(), true), None);
        }
    }

    #[test]
    fn a_malformed_wrapper_is_not_restored() {
        for header in [&[][..], &[0; 16], &[0; 21], &[0; 24], &[9; 20]] {
            let wrapper = Command::new(&[NAME.as_bytes(), header, b"PING"]);
            assert_eq!(restore(&wrapper, &mut ScriptCache::default(), usize::MAX), None);
        }
    }
}
