//! Pure. Generates the commands and options that only Redis 8 or Valkey 9 has, or has corrected.
//!
//! A template with `$one_key` is never mutated, because the two servers treat some invalid options
//! differently, and ringkv can follow only one of them.

use super::arguments::ArgGenerator;
use super::family::{Family, Phase, Template, from_templates};
use super::step::Args;

/// The families for Redis 8, each with the prefix of its keys.
pub(super) const REDIS: [(&str, Family); 3] = [
    ("k", family(|random, phase| strings(random, phase, REDIS_STRINGS))),
    ("x", family(|random, phase| streams(random, phase, "x", STREAMS))),
    ("y", family(group_progress)),
];
/// The same for Valkey 9.
pub(super) const VALKEY: [(&str, Family); 1] =
    [("k", family(|random, phase| strings(random, phase, VALKEY_COMMANDS)))];

const REDIS_STRINGS: &[Template] = &[
    ([4; 3], "SET $one_key $value"),
    ([8; 3], "SET $one_key $value ||||||NX|XX IFEQ|IFNE $value GET| $ttl"),
    ([1; 3], "SET $one_key $value IFEQ|IFNE $value IFEQ|IFNE $value"),
    ([6; 3], "DELEX $key |IFEQ,$value|IFEQ,$value|IFNE,$value"),
    ([6; 3], "MSETEX $pairs |||NX|XX|XX|NX,XX|GET $ttl"),
    ([1; 3], "MSETEX 0|1|2|3|-1|x $one_key $value $one_key $value"),
    ([1; 3], "RPUSH $one_key $value"),
    ([6; 3], "GET|TTL $one_key"),
];

const VALKEY_COMMANDS: &[Template] = &[
    ([4; 3], "SET $one_key $value"),
    ([6; 3], "SET $one_key $value IFEQ $value ||||||NX|XX GET| $ttl"),
    ([6; 3], "DELIFEQ $key $value"),
    ([4; 3], "MSETEX $pairs |||NX|XX|XX|NX,XX|GET $ttl"),
    ([4; 3], "BITCOUNT $one_key 0|1|3|-1|-2|-100|100|x"),
    ([4; 3], "GET|TTL $one_key"),
    ([6; 3], "HSETEX h0|h1|string |NX|XX|XX|NX,XX ||FNX|FXX FIELDS 1 a|b|c $value"),
    ([2; 3], "HMGET h0|h1 a b c"),
    ([2; 3], "ZADD z0 1|2|3 a|b|c|d"),
    ([2; 3], "ZSCAN z0|z1|string 0 NOSCORES| MATCH,a|"),
    ([1; 3], "HSCAN h0 0 NOSCORES"),
    ([2; 3], "DEL h0|h1|z0"),
];

/// With `~`, Redis applies LIMIT and KEEPREF to whole nodes, so those are left out.
const STREAMS: &[Template] = &[
    ([24, 24, 8], "XADD $one_key 1-* f v"),
    ([3, 1, 3], "XADD $one_key $policy MAXLEN,3|MAXLEN,8|MINID,$id| 1-* f v"),
    ([3, 1, 5], "XTRIM $key MAXLEN,0|MAXLEN,3|MAXLEN,8|MINID,$id $policy"),
    ([1, 0, 2], "XTRIM $one_key ACKED|DELREF MAXLEN,~,3|MINID,~,$id"),
    ([4, 2, 6], "XDELEX $key $policy $ids"),
    ([8, 6, 8], "XACKDEL $key g0|g1 $policy $ids"),
    ([6, 6, 6], "XACK $one_key g0|g1 $id $id $id"),
    ([5, 2, 1], "XGROUP CREATE $one_key g0|g1 0|0|$ MKSTREAM"),
    ([1, 0, 1], "XGROUP DESTROY $one_key g0|g1"),
    ([8, 8, 8], "XREADGROUP GROUP g0|g1 c0|c1 COUNT 1|5 NOACK|| STREAMS $one_key >"),
    ([4, 4, 4], "XPENDING $one_key g0|g1"),
    ([4, 4, 4], "XRANGE $one_key - +"),
    ([1, 0, 1], "XSETID $one_key $id X||||"),
    // This has a key of its own, which is never renamed to one of `GROUP_PROGRESS`.
    (
        [2, 0, 2],
        "DEL counted\nXADD counted 1-1 f v\nXADD counted 1-2 f v\nXSETID counted $id \
         ENTRIESADDED,900|ENTRIESADDED,1|ENTRIESADDED,-1|MAXDELETEDID,$id\nXSETID counted $id",
    ),
];

/// What determines `lag` and `entries-read`. ENTRIESREAD, LASTID and XSETID are left out. They can
/// make Redis' counter false, whereas ringkv counts the entries.
const GROUP_PROGRESS: &[Template] = &[
    ([20, 24, 10], "XADD $one_key 1-* f v"),
    ([4, 2, 6], "XADD $one_key MAXLEN 2|5 1-* f v"),
    ([2, 1, 4], "XTRIM $one_key MAXLEN,0|MAXLEN,3|MAXLEN,8|MINID,$id $policy"),
    ([3, 2, 5], "XDEL $one_key $id"),
    ([1, 1, 2], "XACKDEL $one_key g0|g1 $policy $ids"),
    ([5, 2, 1], "XGROUP CREATE $one_key g0|g1 0|0|$|$id MKSTREAM"),
    ([2, 2, 2], "XGROUP SETID $one_key g0|g1 0|$|$id"),
    ([12, 12, 12], "XREADGROUP GROUP g0|g1 c COUNT 1|1|2|50 NOACK| STREAMS $one_key >"),
];

/// The comparisons of the other families already cover the clocks and the orders.
const fn family(generate: fn(&mut ArgGenerator, Phase) -> Vec<Args>) -> Family {
    Family { generate, compare: |_, _, _| None }
}

fn strings(random: &mut ArgGenerator, phase: Phase, templates: &[Template]) -> Vec<Args> {
    let value = |random: &mut ArgGenerator| random.word_of(&["a", "b", "", "KEEPTTL"]);
    from_templates(random, phase, templates, |random, name| match name {
        "value" => vec![value(random)],
        "ttl" => random.choose("||||KEEPTTL|KEEPTTL|EX,90000|PXAT,1|EX,0|EX,x|EX,90000,KEEPTTL"),
        "pairs" => {
            let pairs = random.repeated(3, |random| [random.key_of("k"), value(random)]);
            [vec![pairs.len().to_string().into_bytes()], pairs.into_flattened()].concat()
        }
        _ => random.keys_of("k", name),
    })
}

/// Changes a stream, and then describes its groups. A script does that, because the comparison of
/// a plain XINFO tolerates the counts of Redis 7.0.
fn group_progress(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    let mut commands = streams(random, phase, "y", GROUP_PROGRESS);
    let key = commands.iter().flatten().find(|arg| arg.starts_with(b"y")).cloned();
    let script = "return redis.pcall('XINFO', 'GROUPS', KEYS[1])";
    commands.extend(key.map(|key| vec!["EVAL".into(), script.into(), "1".into(), key]));
    commands
}

fn streams(
    random: &mut ArgGenerator,
    phase: Phase,
    prefix: &str,
    templates: &[Template],
) -> Vec<Args> {
    let id = |random: &mut ArgGenerator| {
        format!("1-{}", random.below(12 * (phase as u32 + 1))).into_bytes()
    };
    from_templates(random, phase, templates, |random, name| match name {
        "id" => vec![id(random)],
        "ids" => {
            let ids = random.repeated(4, id);
            [vec![b"IDS".to_vec(), ids.len().to_string().into_bytes()], ids].concat()
        }
        "policy" => random.choose("|KEEPREF|DELREF|ACKED|ACKED"),
        _ => random.keys_of(prefix, name),
    })
}
