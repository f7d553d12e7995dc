//! Pure. Generates commands on hashes of all sizes, and compares replies that are unordered or
//! random.

use super::arguments::ArgGenerator;
use super::difference::{Difference, clock, same_groups};
use super::family::{Family, Phase, Template, from_templates};
use super::sets::{name, same_picks, same_scan};
use super::step::{Args, Request};
use crate::resp::Reply;

pub(super) const FAMILY: Family = Family { generate, compare };

/// A key that holds only a few short fields, so that their order must be the same.
const ORDERED: &[u8] = b"ordered";

const TEMPLATES: &[Template] = &[
    ([16, 6, 3], "HSET|HMSET $key $pairs"),
    ([0, 10, 0], "HSET $key $many_pairs"),
    ([1, 1, 1], "HSET $one_key $field $long"),
    ([3, 3, 3], "HSETNX $key $field $value"),
    ([6, 3, 6], "HDEL $key $fields"),
    ([0, 0, 14], "HDEL $key $many"),
    ([8, 8, 8], "HGET|HEXISTS|HSTRLEN $key $field"),
    ([3, 3, 3], "HMGET $key $fields"),
    ([1, 1, 1], "HMGET $key $many"),
    ([3, 3, 3], "HLEN $key"),
    ([5, 3, 3], "HGETALL|HKEYS|HVALS $key"),
    ([4, 4, 4], "HINCRBY $key $field 1|-7|9223372036854775807|x"),
    ([2, 2, 2], "HINCRBYFLOAT $one_key $field 0.5|-2.25|x"),
    ([2, 1, 1], "HRANDFIELD $key"),
    (
        [5, 3, 3],
        "HRANDFIELD $key 0|1|3|20|5000|-1|-30|x|9223372036854775807|-9223372036854775808 \
         WITHVALUES|WITHVALUES|||X",
    ),
    ([3, 2, 2], "HSCAN $one_key 0 COUNT 100000 ||MATCH,m1*|MATCH,[1-3]|COUNT,0|MATCH"),
    ([4, 0, 0], "HSET|HSET|HDEL ordered $short $short\nHGETALL|HKEYS|HVALS ordered"),
];

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    let field = |random: &mut ArgGenerator| name(random, phase);
    let pairs = |random: &mut ArgGenerator, max| {
        random.repeated(max, |random| [field(random), value(random)]).into_flattened()
    };
    from_templates(random, phase, TEMPLATES, |random, name| match name {
        "field" => vec![field(random)],
        "fields" => random.repeated(4, field),
        "many" => random.repeated(300, field),
        "value" => vec![value(random)],
        "long" => vec![vec![b'v'; *random.one_of(&[1_000, 3_000, 9_000])]],
        "short" => vec![random.below(30).to_string().into_bytes()],
        "pairs" => pairs(random, 3),
        "many_pairs" => pairs(random, 150),
        _ => random.keys_of("h", name),
    })
}

fn value(random: &mut ArgGenerator) -> Vec<u8> {
    match random.below(3) {
        0 => [&b"v"[..], &random.some_bytes(40)].concat(),
        _ => random.below(1_000).to_string().into_bytes(),
    }
}

pub(super) fn compare(request: &Request, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    match request.name().as_slice() {
        _ if request.args.get(1).is_some_and(|key| key == ORDERED) => None,
        b"HKEYS" | b"HVALS" => same_groups(ours, theirs, 1).then_some(Difference::Order),
        b"HGETALL" => same_groups(ours, theirs, 2).then_some(Difference::Order),
        b"HSCAN" if request.args.iter().any(|arg| arg == b"NOVALUES") => same_scan(ours, theirs, 1),
        b"HSCAN" => same_scan(ours, theirs, 2),
        b"HTTL" | b"HEXPIRETIME" => same_times(ours, theirs, 1_000),
        b"HPTTL" | b"HPEXPIRETIME" => same_times(ours, theirs, 1),
        b"HRANDFIELD" => same_picks(request, ours, theirs, 1 + usize::from(request.args.len() > 3)),
        _ => None,
    }
}

/// Accepts two arrays of times that differ only by clock skew.
fn same_times(ours: &Reply, theirs: &Reply, unit_ms: i64) -> Option<Difference> {
    let mut pairs = ours.items().iter().zip(theirs.items());
    let is_near = !ours.items().is_empty()
        && ours.items().len() == theirs.items().len()
        && pairs.all(|(ours, theirs)| ours == theirs || clock(ours, theirs, unit_ms, 1).is_some());
    is_near.then_some(Difference::Clock)
}
