//! Pure. Generates HyperLogLog commands. The estimates and the encoded registers must be identical.
//! The header is not compared, because only Redis caches the estimate in it.

use super::arguments::ArgGenerator;
use super::family::{Family, Phase, Template, from_templates};
use super::step::Args;

pub(super) const FAMILY: Family = Family { generate, compare: |_, _, _| None };

const TEMPLATES: &[Template] = &[
    ([20, 6, 6], "PFADD $key $elements|$elements|$elements|"),
    ([0, 8, 1], "PFADD $key $many"),
    ([10, 10, 10], "PFCOUNT $keys"),
    ([4, 2, 4], "PFMERGE $keys"),
    ([0, 0, 4], "DEL $one_key"),
    ([2, 2, 2], "DEL sparse\nPFADD sparse $many\nGETRANGE sparse 16 -1"),
    ([0, 1, 0], "PFADD dense $thousands\nGETRANGE dense 16 -1\nPFCOUNT dense $key"),
    (
        [3, 0, 0],
        "DEL bad\nPFADD bad a b\nAPPEND,bad,x|SETRANGE,bad,0,x|SETRANGE,bad,4,x\n\
         PFCOUNT|PFMERGE bad $key|",
    ),
];

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    let element = |random: &mut ArgGenerator| random.some_bytes(20);
    from_templates(random, phase, TEMPLATES, |random, name| match name {
        "elements" => random.repeated(3, |random| random.below(20).to_string().into_bytes()),
        "many" => random.repeated(200, element),
        "thousands" => (0..3_000).map(|_| random.bytes(9)).collect(),
        _ => random.keys_of("p", name),
    })
}
