//! Pure. Generates commands on hashes whose fields have TTLs.

use std::time::Duration;

use super::arguments::ArgGenerator;
use super::family::{Family, Phase, Template, from_templates};
use super::hashes::compare;
use super::sets::name;
use super::step::{Args, Request, Step};

pub(super) const FAMILY: Family = Family { generate, compare };

/// The TTL of the fields that expire during a run.
const SHORT_TTL: Duration = Duration::from_millis(20);
/// One step in this many waits for that.
const STEPS_PER_WAIT: u32 = 10;

/// GT and LT get absolute times, since two equal TTLs may or may not start in the same millisecond.
const TEMPLATES: &[Template] = &[
    ([8, 4, 2], "HSET $key $field 1|2|text"),
    ([3, 3, 3], "HSETNX $key $field 3"),
    ([3, 3, 3], "HINCRBY|HINCRBYFLOAT $one_key $field 2"),
    ([3, 2, 4], "HDEL $key $field $field"),
    ([4, 4, 4], "HEXPIRE|HPEXPIRE $key 0|-1|9000000|80000000|80000000 ||NX|XX|NX,XX $fields"),
    ([8, 8, 8], "HEXPIREAT $key 1|$seconds|$seconds|$seconds |NX|XX|GT|LT|GT,GT $fields"),
    ([3, 3, 3], "HPEXPIREAT $key $ms|$ms|70368744177663|70368744177664 $fields |GT|LT"),
    ([0, 4, 2], "HEXPIREAT $key $seconds |GT|LT $many"),
    ([10, 10, 10], "HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME $key $fields"),
    ([0, 2, 2], "HPEXPIRETIME $key $many"),
    ([4, 2, 4], "HPERSIST|HGETDEL $key $fields"),
    ([0, 0, 10], "HPERSIST|HGETDEL $key $many"),
    ([8, 6, 6], "HGETEX $key |PERSIST|EX,9000000|PX,0|EXAT,$seconds|PXAT,$ms $fields"),
    ([12, 6, 3], "HSETEX $key ||FNX|FXX |KEEPTTL|PX,9000000|EXAT,$seconds|PXAT,1 $pairs"),
    ([0, 10, 0], "HSETEX $key |KEEPTTL|PXAT,$ms $many_pairs"),
    ([6, 6, 6], "HLEN|HGETALL|HKEYS|HVALS $key"),
    ([2, 2, 2], "HRANDFIELD $one_key 1|3|5000|-4 WITHVALUES|"),
    ([2, 2, 2], "HSCAN $one_key 0 NOVALUES| COUNT 100000 |MATCH,m1*"),
];

/// A FIELDS clause with up to `max` fields, each followed by `value` if there is one.
fn clause(random: &mut ArgGenerator, phase: Phase, max: u32, value: Option<&str>) -> Args {
    let names = random.repeated(max, |random| name(random, phase));
    let start = ["FIELDS".into(), names.len().to_string().into()];
    let words = names.into_iter().flat_map(|name| [name].into_iter().chain(value.map(Into::into)));
    start.into_iter().chain(words).collect()
}

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    let time = |random: &mut ArgGenerator| 4_000_000_000 + 100 * u64::from(random.below(5));
    from_templates(random, phase, TEMPLATES, |random, placeholder| match placeholder {
        "field" => vec![name(random, phase)],
        "fields" => clause(random, phase, 4, None),
        "many" => clause(random, phase, 300, None),
        "pairs" => clause(random, phase, 3, Some("4")),
        "many_pairs" => clause(random, phase, 150, Some("5")),
        "seconds" => vec![time(random).to_string().into()],
        "ms" => vec![(1_000 * time(random)).to_string().into()],
        _ => random.keys_of("h", placeholder),
    })
}

/// Sometimes returns a step in which fields expire.
pub(super) fn expiring(random: &mut ArgGenerator) -> Option<Step> {
    if !random.once_in(STEPS_PER_WAIT) {
        return None;
    }
    let key = random.key_of("h");
    let phase = *random.one_of(&[Phase::Small, Phase::Growing]);
    let fields = clause(random, phase, 100, None);
    let request = |name: &str, rest: &[Vec<u8>]| {
        Request::new([vec![name.into(), key.clone()], rest.to_vec()].concat())
    };
    let ttl = SHORT_TTL.as_millis().to_string().into_bytes();
    let before = vec![request("HPEXPIRE", &[&[ttl], &fields[..]].concat())];
    // Redis counts an expired field until something has removed it, as HMGET does.
    let mut after = vec![request("HMGET", &fields[2..])];
    after.extend(["HLEN", "HGETALL", "EXISTS"].map(|name| request(name, &[])));
    Some(Step::Expiring { before, wait: 2 * SHORT_TTL, after })
}
