//! Pure. Generates list commands.

use super::arguments::ArgGenerator;
use super::family::{Family, Phase, Template, from_templates};
use super::step::Args;

pub(super) const FAMILY: Family = Family { generate, compare: |_, _, _| None };

const TEMPLATES: &[Template] = &[
    ([20, 8, 4], "LPUSH|RPUSH $key $elements"),
    ([0, 12, 0], "LPUSH|RPUSH $key $many"),
    ([3, 2, 2], "LPUSHX|RPUSHX $key $elements"),
    ([6, 3, 6], "LPOP|RPOP $key"),
    ([5, 2, 8], "LPOP|RPOP $key 0|1|2|7|40|-1|x"),
    ([0, 0, 3], "LPOP|RPOP $key 300|9223372036854775807|150|150"),
    ([3, 3, 3], "LLEN $key"),
    ([4, 4, 4], "LINDEX $key $index"),
    ([4, 4, 4], "LSET $key $index $element"),
    ([5, 4, 4], "LRANGE $key $index $index"),
    ([3, 2, 4], "LRANGE $key 0 -1"),
    ([2, 0, 0], "LTRIM $key $index $index"),
    ([1, 1, 6], "LTRIM $key 0|1|30|90 -1|-2|-30|-90"),
    ([4, 4, 2], "LINSERT $key BEFORE|AFTER $element $element"),
    ([4, 2, 8], "LREM $key 0|1|2|-1|-3|50|-50|-9223372036854775808 $element"),
    ([3, 2, 2], "LPOS $key $element"),
    (
        [6, 6, 6],
        "LPOS $key $element RANK,1|RANK,2|RANK,-1|RANK,-3|RANK,0||| COUNT,0|COUNT,2|COUNT,-1|| \
         MAXLEN,0|MAXLEN,3|MAXLEN,200|MAXLEN,x|||",
    ),
    ([3, 3, 3], "RPOPLPUSH $key $key"),
    ([4, 4, 4], "LMOVE $key $key $end $end"),
    ([4, 2, 4], "LMPOP $counted_keys $end COUNT,1|COUNT,5|COUNT,0|COUNT|COUNT,1,COUNT,1|X,1|||"),
    ([1, 0, 0], "LMPOP 0|-1|x|1|3 $keys_and_end"),
    ([3, 1, 3], "MULTI\nBLPOP|BRPOP $keys $timeout\nEXEC"),
    ([2, 1, 2], "MULTI\nBRPOPLPUSH $key $key $timeout\nEXEC"),
    ([2, 1, 2], "MULTI\nBLMOVE $key $key $end $end $timeout\nEXEC"),
    ([2, 1, 2], "MULTI\nBLMPOP $timeout $counted_keys $end COUNT,3|COUNT,-1||\nEXEC"),
    ([2, 2, 2], "MULTI\nRPUSH $key $many\nLREM $key 0 $element\nLPOP $key 90\nEXEC"),
];

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    from_templates(random, phase, TEMPLATES, |random, name| match name {
        "element" => vec![element(random)],
        "elements" => random.repeated(4, element),
        "many" => random.repeated(200, element),
        "index" if phase != Phase::Small && random.once_in(2) => {
            vec![(i64::from(random.below(4_000)) - 2_000).to_string().into_bytes()]
        }
        "index" => vec![random.index()],
        "end" if random.once_in(20) => vec![b"UP".to_vec()],
        "end" => random.choose("LEFT|RIGHT"),
        "keys_and_end" => vec![random.key_of("l"), b"LEFT".to_vec()],
        "timeout" => vec![random.word_of(&["0", "1", "0.5", "1e1", "0", "-1", "x", ""])],
        _ => random.keys_of("l", name),
    })
}

/// Generates an element, which is likely to occur in a list already.
fn element(random: &mut ArgGenerator) -> Vec<u8> {
    match random.below(60) {
        0 => vec![b'x'; *random.one_of(&[0, 300, 990])],
        1 => random.some_bytes(100),
        2..20 => format!("e{}", random.below(4)).into_bytes(),
        _ => format!("element-{}", random.below(40)).into_bytes(),
    }
}
