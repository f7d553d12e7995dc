//! Pure. Generates geo commands on both sides of the antimeridian, and compares unsorted results.
//!
//! ANY is left out, because it may return any members. So are the poles, near which a search of
//! Redis can miss some.

use super::arguments::ArgGenerator;
use super::difference::{Difference, same_groups};
use super::family::{Family, Phase, Template, from_templates};
use super::step::{Args, Request};
use crate::resp::Reply;

pub(super) const FAMILY: Family = Family { generate, compare };

const TEMPLATES: &[Template] = &[
    ([10, 4, 2], "GEOADD $key NX|XX||| CH|NX||| $places"),
    ([0, 8, 0], "GEOADD $one_key $many_places"),
    ([1, 0, 0], "GEOADD $one_key 181,0|0,-86|x,0|0,inf $member"),
    ([1, 0, 6], "ZPOPMIN $one_key 1|40"),
    ([4, 3, 3], "GEOPOS|GEOHASH|ZMSCORE $key $member $member|"),
    ([3, 3, 3], "GEODIST $key $member $member |m|KM|ft|mi|yd"),
    ([4, 4, 4], "GEORADIUS|GEORADIUS_RO $key $position $length $unit $details $order"),
    (
        [4, 4, 4],
        "GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO $key $member $length $unit $details $order",
    ),
    ([8, 8, 8], "GEOSEARCH $key $center $shape $unit $details $order"),
    ([2, 2, 2], "GEORADIUS $key $position $length km $order STORE $key WITHDIST|||||"),
    ([2, 2, 2], "GEORADIUSBYMEMBER $key $member $length km STOREDIST out\nZRANGE out 0 -1"),
    ([2, 2, 2], "GEOSEARCHSTORE out $key $center $shape km $order STOREDIST|\nZRANGE out 0 -1"),
];

const CENTER: &str = "FROMMEMBER,$member|FROMLONLAT,$position";
const SHAPE: &str = "BYRADIUS,$length|BYBOX,$length,$length";
const ORDER: &str = "ASC|DESC| COUNT,1|COUNT,7|COUNT,7|COUNT,0|||||";

fn generate(random: &mut ArgGenerator, phase: Phase) -> Vec<Args> {
    from_templates(random, phase, TEMPLATES, |random, name| fill(random, phase, name))
}

fn fill(random: &mut ArgGenerator, phase: Phase, name: &str) -> Args {
    let expand = |random: &mut ArgGenerator, template| {
        random.expand(template, |random, name| fill(random, phase, name))
    };
    let place = |random: &mut ArgGenerator| expand(random, "$position $member");
    match name {
        "member" => {
            let n_members = if phase == Phase::Small { 6 } else { 300 };
            vec![format!("place{}", random.below(n_members)).into_bytes()]
        }
        "position" => {
            let longitude = f64::from(175_000_001 + random.below(10_000_000)) / 1e6;
            let longitude = if longitude > 180.0 { longitude - 360.0 } else { longitude };
            let latitude = f64::from(40_000_000 + random.below(10_000_000)) / 1e6;
            vec![longitude.to_string().into_bytes(), latitude.to_string().into_bytes()]
        }
        "places" => random.repeated(3, place).concat(),
        "many_places" => random.repeated(150, place).concat(),
        "length" if random.once_in(20) => vec![random.word_of(&["0", "-1", "x"])],
        "length" => vec![random.below(700).to_string().into_bytes()],
        "unit" => random.choose("km|km|km|KM|mi|mi|m|ft|x"),
        "details" => random.choose("WITHCOORD|| WITHDIST|| WITHHASH||"),
        "center" => expand(random, CENTER),
        "shape" => expand(random, SHAPE),
        "order" => random.choose(ORDER),
        _ => random.keys_of("g", name),
    }
}

fn compare(request: &Request, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    let is_search = request.name().starts_with(b"GEORADIUS") || request.name() == b"GEOSEARCH";
    let is_sorted = request.args.iter().any(|arg| matches!(&arg[..], b"ASC" | b"DESC" | b"COUNT"));
    (is_search && !is_sorted && same_groups(ours, theirs, 1)).then_some(Difference::Order)
}
