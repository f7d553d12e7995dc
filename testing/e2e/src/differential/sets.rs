//! Pure. Generates set commands, and compares replies that are unordered or random.

use std::collections::BTreeSet;

use super::arguments::ArgGenerator;
use super::difference::{Difference, same_groups, same_shape};
use super::family::{Family, Phase, Template, from_templates};
use super::step::{Args, Request};
use crate::resp::Reply;

pub(super) const FAMILY: Family = Family { generate, compare };

/// A key that holds only a few integers, so that the order of its members must be the same.
const INTEGERS: &[u8] = b"integers";

const TEMPLATES: &[Template] = &[
    ([20, 6, 3], "SADD $key $members"),
    ([0, 14, 0], "SADD $key $many"),
    ([6, 3, 6], "SREM $key $members"),
    ([0, 0, 14], "SREM $key $many"),
    ([3, 3, 3], "SCARD $key"),
    ([4, 4, 4], "SISMEMBER $key $member"),
    ([3, 3, 3], "SMISMEMBER $key $members"),
    ([4, 2, 2], "SMEMBERS $key"),
    ([4, 4, 4], "SMOVE $key $key $member"),
    ([2, 1, 2], "SPOP $key |||0|1|3|20|400|-1|x|1,1"),
    ([4, 3, 3], "SRANDMEMBER $key ||0|1|3|20|5000|-1|-30|x|1,1|-9223372036854775808"),
    ([6, 4, 4], "SINTER|SUNION|SDIFF $keys"),
    ([4, 1, 2], "SINTERSTORE|SUNIONSTORE|SUNIONSTORE|SDIFFSTORE $key $keys"),
    ([4, 4, 4], "SINTERCARD $counted_keys ||LIMIT,0|LIMIT,1|LIMIT,40|LIMIT,-1|LIMIT|X,1"),
    ([1, 0, 0], "SINTERCARD 0|-1|x|1|2 $one_key"),
    ([3, 2, 2], "SSCAN $one_key 0 COUNT 100000 ||MATCH,m1*|MATCH,[1-3]|COUNT,0|MATCH|TYPE,set"),
    ([1, 0, 0], "SSCAN $one_key x"),
    ([4, 0, 0], "SADD|SADD|SREM integers $integer $integer\nSMEMBERS integers"),
];

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    let member = |random: &mut ArgGenerator| name(random, phase);
    from_templates(random, phase, TEMPLATES, |random, name| match name {
        "member" => vec![member(random)],
        "members" => random.repeated(4, member),
        "many" => random.repeated(300, member),
        "integer" => vec![((i64::from(random.below(40)) - 20) * 77).to_string().into_bytes()],
        _ => random.keys_of("s", name),
    })
}

/// Generates a member or a field from a range that suits the phase.
pub(super) fn name(random: &mut ArgGenerator, phase: Phase) -> Vec<u8> {
    let number = random.below(if phase == Phase::Small { 6 } else { 1_000 });
    match random.below(100) {
        0 => vec![b'x'; *random.one_of(&[0, 300, 990])],
        1 => vec![0, 255, b'\r', b'\n'],
        2..30 => number.to_string().into_bytes(),
        _ => format!("m{number}").into_bytes(),
    }
}

fn compare(request: &Request, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    match request.name().as_slice() {
        _ if request.args.get(1).is_some_and(|key| key == INTEGERS) => None,
        b"SMEMBERS" | b"SINTER" | b"SUNION" | b"SDIFF" => {
            same_groups(ours, theirs, 1).then_some(Difference::Order)
        }
        b"SSCAN" => same_scan(ours, theirs, 1),
        b"SPOP" | b"SRANDMEMBER" => same_picks(request, ours, theirs, 1),
        _ => None,
    }
}

/// Accepts two scans that return the same groups of `width` elements.
pub(super) fn same_scan(ours: &Reply, theirs: &Reply, width: usize) -> Option<Difference> {
    let ([cursor, ours], [other_cursor, theirs]) = (ours.items(), theirs.items()) else {
        return None;
    };
    (cursor == other_cursor && same_groups(ours, theirs, width)).then_some(Difference::Order)
}

/// Accepts equally many random picks, each of `width` elements. Only a negative count may repeat.
pub(super) fn same_picks(
    request: &Request,
    ours: &Reply,
    theirs: &Reply,
    width: usize,
) -> Option<Difference> {
    let may_repeat = request.args.get(2).is_some_and(|count| count.starts_with(b"-"));
    let mut seen = BTreeSet::new();
    let mut picks = ours.items().chunks(width);
    let is_valid = may_repeat || picks.all(|pick| seen.insert(format!("{pick:?}")));
    (is_valid && same_shape(ours, theirs)).then_some(Difference::Random)
}
