//! Pure. Generates SORT commands, and the lists, sets and sorted sets that they read. The elements
//! are such that the locale of redis-server does not affect their order.

use super::arguments::ArgGenerator;
use super::family::{Family, Phase, Template, from_templates};
use super::step::Args;

pub(super) const FAMILY: Family = Family { generate, compare: |_, _, _| None };

const TEMPLATES: &[Template] = &[
    ([3, 3, 0], "RPUSH o0 $numbers"),
    ([3, 3, 0], "SADD o1 $numbers"),
    ([3, 3, 0], "ZADD o2 $integer $number $integer $number"),
    ([1, 1, 1], "RPUSH o0 word\nSORT o0 |ALPHA\nRPOP o0"),
    ([1, 0, 3], "LPOP o0 40"),
    ([8, 4, 8], "SORT|SORT_RO o0|o1|o2|string|none $options"),
    // Any of the family's keys may have become a set, which has no order to keep.
    ([2, 1, 2], "SORT o0 DESC STORE out\nSORT|SORT_RO out BY nosort $options"),
    ([2, 1, 2], "ZUNIONSTORE out 1 o2\nSORT|SORT_RO out BY nosort $options"),
    ([3, 2, 3], "SORT o0|o1|o2 |BY,nosort $options STORE out\nLRANGE out 0 -1"),
    ([3, 3, 0], "MSET $weight $integer $weight $integer"),
    ([2, 1, 2], "SORT o0|o1|o2 BY w* |DESC |GET,w*|GET,#,GET,w*|GET,w*->field |LIMIT,1,9"),
    ([1, 0, 0], "SORT_RO o0 STORE out"),
    ([1, 0, 0], "SORT o0 LIMIT,1|LIMIT,x,1|BY|GET|STORE|X"),
];

const OPTIONS: &str = "||ASC|DESC|DESC ||ALPHA |||GET,#|GET,#,GET,# \
    ||LIMIT,0,3|LIMIT,2,-1|LIMIT,-5,2|LIMIT,5,0|LIMIT,30,50|LIMIT,9000,1";

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    from_templates(random, phase, TEMPLATES, |random, name| match name {
        "options" => random.choose(OPTIONS),
        "integer" => vec![random.below(50).to_string().into_bytes()],
        "weight" => vec![[b"w".to_vec(), number(random)].concat()],
        "number" => vec![number(random)],
        _ => random.repeated(if phase == Phase::Growing { 20 } else { 2 }, number),
    })
}

fn number(random: &mut ArgGenerator) -> Vec<u8> {
    match random.below(10) {
        0 => random.word_of(&["", "0", "00", "1e2", "100", "inf"]),
        _ => random.below(900).to_string().into_bytes(),
    }
}
