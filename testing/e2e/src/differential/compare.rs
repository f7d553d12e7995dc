//! Pure. Compares the replies of ringkv and Redis byte for byte, apart from the known differences
//! listed in [`Difference`].

use super::collections::FAMILIES;
use super::difference::{Difference, clock, same_shape};
use super::step::Request;
use crate::resp::{Reply, read};

/// Relative error of a sum that Redis computes with the platform's long double.
const LONG_DOUBLE_ERROR: f64 = 1e-15;

const PROTOCOL_ERROR: &[u8] = b"-ERR Protocol error: ";
/// Minimum common prefix of two errors that echo the client's input.
const SAME_ERROR_BYTES: usize = 20;

/// The result of comparing two replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The replies are identical.
    Equal,
    /// An intentional difference.
    Known(Difference),
    /// An unexpected difference.
    Different,
}

/// Compares the replies to a command.
pub(super) fn compare_replies(request: &Request, ours: &[u8], theirs: &[u8]) -> Verdict {
    if ours == theirs {
        return Verdict::Equal;
    }
    let (Ok(mut ours), Ok(mut theirs)) = (Reply::parse(ours), Reply::parse(theirs)) else {
        return Verdict::Different;
    };
    let may_have_scores = matches!(&request.name()[..], [b'Z', ..] | [b'B', b'Z', ..] | b"EXEC");
    if may_have_scores && ours != theirs {
        ours = ours.with_canonical_scores();
        theirs = theirs.with_canonical_scores();
        if ours == theirs {
            return Verdict::Known(Difference::ScoreText);
        }
    }
    let difference = match request.name().as_slice() {
        b"TTL" | b"EXPIRETIME" => clock(&ours, &theirs, 1_000, 1),
        b"PTTL" | b"PEXPIRETIME" => clock(&ours, &theirs, 1, 1),
        b"TIME" => same_shape(&ours, &theirs).then_some(Difference::Clock),
        b"KEYS" => sorted(&ours)
            .filter(|keys| Some(keys) == sorted(&theirs).as_ref())
            .map(|_| Difference::Order),
        b"RANDOMKEY" => same_shape(&ours, &theirs).then_some(Difference::Order),
        b"INCRBYFLOAT" => long_double(&ours, &theirs),
        b"HELLO" => same_but_identity(&ours, &theirs),
        b"SCAN" => odd_cursor(request, &ours).or_else(|| page(&ours, &theirs)),
        b"BITCOUNT" | b"BITPOS" => checked_before_key(&ours, &theirs),
        b"ZRANK" | b"ZREVRANK" => unknown_rank_option(request, &ours, &theirs),
        b"COMMAND" => keys_without_arguments(request, &ours),
        b"DBSIZE" => fewer(&ours, &theirs),
        _ => FAMILIES.iter().find_map(|(.., family)| (family.compare)(request, &ours, &theirs)),
    };
    difference
        .or_else(|| longer_error(&ours, &theirs))
        .or_else(|| non_text(request, &ours, &theirs))
        .map_or(Verdict::Different, Verdict::Known)
}

/// Compares everything that the servers returned on a connection that was sent raw bytes.
pub(super) fn compare_raw(sent: &[u8], ours: &[u8], theirs: &[u8]) -> Verdict {
    if ours == theirs {
        return Verdict::Equal;
    }
    let (Ok(ours), Ok(theirs)) = (frames(ours), frames(theirs)) else { return Verdict::Different };
    let (mut ours, mut known) = (ours.as_slice(), Difference::LongerError);
    if let [before @ .., last] = ours
        && last.starts_with(PROTOCOL_ERROR)
        && theirs.get(before.len()) != Some(last)
        && is_loose(sent)
    {
        (ours, known) = (before, Difference::Strict);
    } else if ours.len() != theirs.len() {
        return Verdict::Different;
    }
    if ours.len() > theirs.len() {
        return Verdict::Different;
    }
    let lines = sent.split(|byte| b"\r\n".contains(byte)).map(<[u8]>::to_vec);
    let unknown = Request::new([Vec::new()].into_iter().chain(lines).collect());
    let pairs = ours.iter().zip(&theirs);
    let mut verdicts = pairs.map(|(ours, theirs)| compare_replies(&unknown, ours, theirs));
    let odd = verdicts.find(|verdict| !matches!(verdict, Verdict::Equal | Verdict::Known(_)));
    odd.unwrap_or(Verdict::Known(known))
}

/// Whether any line or argument lacks a proper CRLF terminator.
fn is_loose(sent: &[u8]) -> bool {
    let pairs = b" ".iter().chain(sent).zip(sent.iter().chain(b" "));
    let is_bare = |(before, byte): (&u8, &u8)| (*before == b'\r') != (*byte == b'\n');
    pairs.into_iter().any(is_bare) || (0..sent.len()).any(|at| has_bad_bulk_length(&sent[at..]))
}

/// Whether `bytes` starts with a bulk string that has no CRLF after its declared length.
fn has_bad_bulk_length(bytes: &[u8]) -> bool {
    let Some(rest) = bytes.strip_prefix(b"$") else { return false };
    let n_digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = rest.split_at(n_digits);
    let length = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<usize>().ok());
    let (Some(length), Some(rest)) = (length, rest.strip_prefix(b"\r\n")) else { return false };
    let end = rest.get(length..length.saturating_add(2));
    end.is_some_and(|end| end != b"\r\n")
}

fn frames(mut bytes: &[u8]) -> anyhow::Result<Vec<&[u8]>> {
    let mut frames = Vec::new();
    while let Some((_, end)) = read(bytes, 0)? {
        frames.push(&bytes[..end]);
        bytes = &bytes[end..];
    }
    anyhow::ensure!(bytes.is_empty(), "incomplete frame");
    Ok(frames)
}

/// Redis 7.0 ignores invalid arguments if the key is missing or has another type.
fn checked_before_key(ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let is_invalid = matches!(ours, Reply::Error(text) if text.starts_with("ERR "));
    let is_ignored = match theirs {
        Reply::Error(text) => text.starts_with("WRONGTYPE"),
        other => matches!(other, Reply::Integer(0 | -1)),
    };
    (is_invalid && is_ignored).then_some(Difference::Validation)
}

/// Redis 7.0 has no WITHSCORE, so it rejects any option for the number of arguments.
fn unknown_rank_option(request: &Request, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let are_errors = matches!((ours, theirs), (Reply::Error(_), Reply::Error(_)));
    (are_errors && request.args.len() > 3).then_some(Difference::Validation)
}

/// Redis 7.0 rejects COMMAND GETKEYS for its arity unless the named command has an argument.
fn keys_without_arguments(request: &Request, ours: &Reply) -> Option<Difference> {
    let is_bare =
        matches!(&request.args[..], [_, name, _] if name.eq_ignore_ascii_case(b"GETKEYS"));
    (is_bare && matches!(ours, Reply::Error(_))).then_some(Difference::Validation)
}

fn fewer(ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let (Reply::Integer(ours), Reply::Integer(theirs)) = (ours, theirs) else { return None };
    (ours < theirs).then_some(Difference::Expired)
}

fn sorted(reply: &Reply) -> Option<Vec<&[u8]>> {
    let Reply::Array(items) = reply else { return None };
    let mut keys: Vec<&[u8]> = items.iter().filter_map(Reply::bytes).collect();
    keys.sort_unstable();
    (keys.len() == items.len()).then_some(keys)
}

fn long_double(ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let number =
        |reply: &Reply| -> Option<f64> { std::str::from_utf8(reply.bytes()?).ok()?.parse().ok() };
    let (ours, theirs) = (number(ours)?, number(theirs)?);
    let near = (ours - theirs).abs() <= LONG_DOUBLE_ERROR * ours.abs().max(1.0);
    near.then_some(Difference::LongDouble)
}

fn longer_error(ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let (Reply::Error(ours), Reply::Error(theirs)) = (ours, theirs) else { return None };
    let is_known = theirs.starts_with("ERR string exceeds maximum allowed size");
    (is_known && ours.starts_with(theirs)).then_some(Difference::LongerError)
}

/// Accepts two errors that start alike if the request has non-printable bytes. The servers echo
/// such bytes differently.
fn non_text(request: &Request, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let (Reply::Error(ours), Reply::Error(theirs)) = (ours, theirs) else { return None };
    let same = ours.bytes().zip(theirs.bytes()).take_while(|(ours, theirs)| ours == theirs).count();
    let is_text = |word: &Vec<u8>| word.iter().all(|byte| (b' '..=b'~').contains(byte));
    let repeats = !request.args.iter().all(is_text);
    (repeats && same >= SAME_ERROR_BYTES).then_some(Difference::NonText)
}

fn odd_cursor(request: &Request, ours: &Reply) -> Option<Difference> {
    let cursor = request.args.get(1)?;
    let is_plain = !cursor.is_empty() && cursor.iter().all(u8::is_ascii_digit);
    let is_refused = *ours == Reply::Error("ERR invalid cursor".to_owned());
    (is_refused && !is_plain).then_some(Difference::Cursor)
}

/// Accepts any two replies that are both SCAN pages.
fn page(ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let is_page = |reply: &Reply| matches!(reply.items(), [Reply::Bulk(Some(_)), Reply::Array(_)]);
    (is_page(ours) && is_page(theirs)).then_some(Difference::Order)
}

fn same_but_identity(ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let without_id = |reply: &Reply| {
        let pairs = reply.items().chunks(2);
        let is_own = |name: &Reply| matches!(name.bytes(), Some(b"id" | b"version" | b"modules"));
        pairs.filter(|pair| !is_own(&pair[0])).flatten().cloned().collect::<Vec<_>>()
    };
    let (ours, theirs) = (without_id(ours), without_id(theirs));
    (!ours.is_empty() && ours == theirs).then_some(Difference::Identity)
}

#[cfg(test)]
mod tests {
    use super::Difference::{
        Clock, Cursor, Expired, Identity, LongDouble, LongerError, NonText, Order, Random, Strict,
    };
    use super::*;

    fn check(command: &str, ours: &str, theirs: &str, expected: Option<Difference>) {
        let args = command.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        let expected = expected.map_or(Verdict::Different, Verdict::Known);
        let verdict = compare_replies(&Request::new(args), ours.as_bytes(), theirs.as_bytes());
        assert_eq!(verdict, expected, "{command}: {ours:?} {theirs:?}");
    }

    #[test]
    fn only_known_differences_are_accepted() {
        check("TTL a", ":100\r\n", ":101\r\n", Some(Clock));
        check("TTL a", ":100\r\n", ":200\r\n", None);
        check("TTL a", ":-1\r\n", ":-2\r\n", None);
        check("PTTL a", ":-1\r\n", ":1\r\n", None);
        check("INCR a", ":1\r\n", ":2\r\n", None);
        let two = ["*2\r\n$1\r\na\r\n$1\r\nb\r\n", "*2\r\n$1\r\nb\r\n$1\r\na\r\n"];
        check("keys *", two[0], two[1], Some(Order));
        check("MGET a b", two[0], two[1], None);
        check("KEYS *", two[0], "*1\r\n$1\r\nb\r\n", None);
        check("SMEMBERS a", two[0], two[1], Some(Order));
        check("SMEMBERS integers", two[0], two[1], None);
        check("SMEMBERS a", two[0], &two[1].replace('*', "~"), None);
        check("HGETALL a", two[0], two[1], None);
        check("LRANGE a 0 -1", two[0], two[1], None);
        let repeated = two[0].replace('b', "a");
        check("SRANDMEMBER a -2", &repeated, two[1], Some(Random));
        check("SRANDMEMBER a 2", &repeated, two[1], None);
        check("RANDOMKEY", "$1\r\na\r\n", "$1\r\nb\r\n", Some(Order));
        let pending =
            |idle, count| format!("*1\r\n*4\r\n$3\r\n1-1\r\n+c\r\n:{idle}\r\n:{count}\r\n");
        check("XPENDING a g - + 1", &pending(0, 1), &pending(9, 1), Some(Difference::StreamInfo));
        check("XPENDING a g - + 1", &pending(0, 1), &pending(99_000, 1), None);
        check("XPENDING a g - + 1", &pending(0, 1), &pending(0, 2), None);
        check("RANDOMKEY", "$1\r\na\r\n", "$-1\r\n", None);
        check(
            "INCRBYFLOAT a 1",
            "$3\r\n1.1\r\n",
            "$19\r\n1.10000000000000001\r\n",
            Some(LongDouble),
        );
        check("INCRBYFLOAT a 1", "$3\r\n1.1\r\n", "$3\r\n1.2\r\n", None);
        check("FOO", "-ERR unknown command 'FOO' (so)\r\n", "-ERR unknown command 'FOO'\r\n", None);
        check("GET", "-ERR wrong number (so)\r\n", "-ERR wrong number\r\n", None);
        check("SCAN -1", "-ERR invalid cursor\r\n", "*0\r\n", Some(Cursor));
        check("SCAN 1", "-ERR invalid cursor\r\n", "*0\r\n", None);
        check("DBSIZE", ":1\r\n", ":2\r\n", Some(Expired));
        check("DBSIZE", ":2\r\n", ":1\r\n", None);
        let expire = "EXPIRE a 1 \u{e4}";
        let option = "-ERR Unsupported option ";
        check(expire, &format!("{option}a\r\n"), &format!("{option}b\r\n"), Some(NonText));
        check("EXPIRE a 1 a", &format!("{option}a\r\n"), &format!("{option}b\r\n"), None);
        check(expire, "-ERR one\r\n", "-ERR two\r\n", None);
        check("HELLO", "*2\r\n$2\r\nid\r\n:1\r\n", "*2\r\n$2\r\nid\r\n:2\r\n", None);
        let hello = |id| format!("*4\r\n$1\r\na\r\n:1\r\n$2\r\nid\r\n:{id}\r\n");
        check("HELLO", &hello(1), &hello(2), Some(Identity));
        let same = compare_replies(&Request::new(vec![b"GET".to_vec()]), b"+OK\r\n", b"+OK\r\n");
        assert_eq!(same, Verdict::Equal);
    }

    #[test]
    fn bytes_are_compared_frame_by_frame() {
        let check = |ours: &[u8], theirs: &[u8]| compare_raw(b"PING\r\n", ours, theirs);
        assert_eq!(check(b"+OK\r\n", b"+OK\r\n"), Verdict::Equal);
        assert_eq!(check(b"+OK\r\n", b"+OK\r\n+OK\r\n"), Verdict::Different);
        let strict = b"+OK\r\n-ERR Protocol error: so\r\n";
        assert_eq!(check(strict, b"+OK\r\n:1\r\n"), Verdict::Different);
        let loose = b"*1\rx$4\r\nPING\r\n";
        assert_eq!(compare_raw(loose, strict, b"+OK\r\n:1\r\n"), Verdict::Known(Strict));
        assert_eq!(compare_raw(loose, strict, b":1\r\n:1\r\n"), Verdict::Different);
        let longer = b"*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nGET\r\n$0\r\nk20\r\n";
        assert_eq!(compare_raw(longer, strict, b"+OK\r\n:1\r\n"), Verdict::Known(Strict));
        let too_long = b"-ERR string exceeds maximum allowed size ";
        let ours = [&b":1\r\n"[..], too_long, b"(so)\r\n"].concat();
        let theirs = [&b":1\r\n"[..], too_long, b"\r\n"].concat();
        assert_eq!(check(&ours, &theirs), Verdict::Known(LongerError));
        let theirs = [&b":2\r\n"[..], too_long, b"\r\n"].concat();
        assert_eq!(check(&ours, &theirs), Verdict::Different);
    }
}
