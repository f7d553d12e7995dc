//! Pure. Generates SORT commands, and the lists, sets and sorted sets that they read. The elements
//! are such that the locale of redis-server does not affect their order.

use super::arguments::ArgGenerator;
use super::family::{Family, Phase, Template, from_templates};
use super::step::Args;

pub(super) const FAMILY: Family = Family { generate, compare: |_, _, _| None };

const TEMPLATES: &[Template] = &[
    ([3, 3, 0], "RPUSH {t}o0 $numbers"),
    ([3, 3, 0], "SADD {t}o1 $numbers"),
    ([3, 3, 0], "ZADD {t}o2 $integer $number $integer $number"),
    ([1, 1, 1], "RPUSH {t}o0 word\nSORT {t}o0 |ALPHA\nRPOP {t}o0"),
    ([1, 0, 3], "LPOP {t}o0 40"),
    ([8, 4, 8], "SORT|SORT_RO {t}o0|{t}o1|{t}o2|{t}string|{t}none $options"),
    // Any of the family's keys may have become a set, which has no order to keep.
    ([2, 1, 2], "SORT {t}o0 DESC STORE {t}out\nSORT|SORT_RO {t}out BY nosort $options"),
    ([2, 1, 2], "ZUNIONSTORE {t}out 1 {t}o2\nSORT|SORT_RO {t}out BY nosort $options"),
    ([3, 2, 3], "SORT {t}o0|{t}o1|{t}o2 |BY,nosort $options STORE {t}out\nLRANGE {t}out 0 -1"),
    ([1, 0, 0], "SORT_RO {t}o0 STORE {t}out"),
    ([1, 0, 0], "SORT {t}o0 LIMIT,1|LIMIT,x,1|BY|GET|STORE|X"),
];

const OPTIONS: &str = "||ASC|DESC|DESC ||ALPHA |||GET,#|GET,#,GET,# \
    ||LIMIT,0,3|LIMIT,2,-1|LIMIT,-5,2|LIMIT,5,0|LIMIT,30,50|LIMIT,9000,1";

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    from_templates(random, phase, TEMPLATES, |random, name| match name {
        "options" => random.choose(OPTIONS),
        "integer" => vec![random.below(50).to_string().into_bytes()],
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
