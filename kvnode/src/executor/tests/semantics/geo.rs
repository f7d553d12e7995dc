//! The geo commands. The differential test in `testing/e2e` covers more of their replies.

use std::collections::BTreeSet;

use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;

use super::{Fixture, Reply, check, show};

const EARTH_RADIUS: f64 = 6_372_797.560_856;
const MAX_LATITUDE: f64 = 85.051_128_78;

scripts! {
    positions_have_the_scores_and_formats_of_redis r#"
        GEOADD g 13.361389 38.115556 a 15.087269 37.502669 b 180 85.05112878 edge -> 3
        ZMSCORE g a edge -> [3479099956230698, 13510798882111488]
        GEOPOS g a x -> [[13.36138933897018433, 38.11555639549629859], (nil array)]
        GEOPOS g edge -> [[180, 85.0511287799999991]]
        GEOHASH g a x edge -> ["sqc8b49rny0", (nil), "bp05b5048p0"]
        GEODIST g a b -> "166274.1516"
        GEODIST g a b mi -> "103.3182"
        GEODIST g a x -> (nil)
        GEOADD g XX CH 1 1 a 1 1 x -> 1
        GEOADD g NX 2 2 a 2 2 c -> 1
        GEOADD g 3 3 d 0 86 e -> ERR invalid longitude,latitude pair 0.000000,86.000000
        GEOADD g NX XX 3 3 d -> ERR syntax error
        ZCARD g -> 4
        ZADD g -inf low inf high -> 2
        GEOHASH g low high -> ["00bh0hbj200", "bp05b5048p0"]
    "#

    searches_sort_and_count r#"
        GEOADD g 13.361389 38.115556 a 15.087269 37.502669 b 17.24151 38.788135 c -> 3
        GEORADIUS g 15 37 200 km -> ["a", "b"]
        GEORADIUS g 15 37 200 km COUNT 1 ANY -> ["a"]
        GEORADIUS_RO g 15 37 99 km WITHHASH WITHDIST -> [["b", "56.4413", 3479447370796909]]
        GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km DESC COUNT 2 -> ["c", "a"]
        GEOSEARCH g FROMMEMBER a BYRADIUS 0 m -> ["a"]
        GEORADIUSBYMEMBER g c inf m ASC -> ["c", "b", "a"]
        GEORADIUSBYMEMBER g x 1 m -> ERR could not decode requested zset member
        GEORADIUSBYMEMBER_RO missing x 1 m -> []
        GEORADIUS_RO g 15 37 1 m STORE out -> ERR syntax error
        GEOSEARCH g FROMMEMBER a BYRADIUS 1 m BYBOX 1 1 m -> ERR syntax error
    "#

    a_stored_result_replaces_its_destination r#"
        GEOADD {t}g 13.361389 38.115556 a 15.087269 37.502669 b -> 2
        SET {t}out x EX 100 -> OK
        GEORADIUS {t}g 15 37 200 km STORE {t}other STOREDIST {t}out -> 2
        ZRANGEBYSCORE {t}out 56.44 56.45 -> ["b"]
        TTL {t}out -> -1
        EXISTS {t}other -> 0
        GEORADIUSBYMEMBER {t}missing a 1 m STORE {t}out -> 0
        EXISTS {t}out -> 0
        GEOSEARCHSTORE {t}g {t}g FROMMEMBER a BYRADIUS 1 km -> 1
        ZMSCORE {t}g a b -> [3479099956230698, (nil)]
    "#
}

#[test]
fn only_the_results_of_a_search_take_memory() {
    let mut fixture = Fixture::at(1_000_000);
    let members: String = (0..2_000).map(|n| format!(" 0.{n:04} 0 m{n}")).collect();
    assert_eq!(fixture.call(&format!("GEOADD g{members}")), "2000");
    fixture.limits().max_working_bytes = 64 << 10;
    fixture.limits().max_value_bytes = 100;
    let refusal = fixture.call("GEORADIUS g 1 0 500 km");
    assert!(refusal.starts_with("ERR the command's memory is over the limit"), "{refusal}");
    check(&mut fixture, r#"GEORADIUS g 1 0 500 km COUNT 2 -> ["m1999", "m1998"]"#);
}

/// A longitude and a latitude.
type Position = [f64; 2];

/// Measures the chord between two unit vectors, which is independent of the haversine formula.
fn meters_between(from: Position, to: Position) -> f64 {
    let vector = |position: Position| {
        let [longitude, latitude] = position.map(f64::to_radians);
        [latitude.cos() * longitude.cos(), latitude.cos() * longitude.sin(), latitude.sin()]
    };
    let squares = vector(from).into_iter().zip(vector(to)).map(|(a, b)| (a - b).powi(2));
    2.0 * EARTH_RADIUS * (squares.sum::<f64>().sqrt() / 2.0).min(1.0).asin()
}

fn elements(reply: Reply) -> Vec<Reply> {
    let Reply::Array(elements) = reply else { panic!("not an array: {reply:?}") };
    elements
}

/// Replaces the key `g` with members named by their indexes, and returns their stored positions.
fn replace_members(fixture: &mut Fixture, positions: &[Position]) -> Vec<Position> {
    fixture.call("DEL g");
    let members = positions.iter().enumerate().map(|(n, [x, y])| format!(" {x} {y} {n}"));
    let n_added = fixture.call(&format!("GEOADD g{}", members.collect::<String>()));
    assert_eq!(n_added, positions.len().to_string());
    let names: String = (0..positions.len()).map(|n| format!(" {n}")).collect();
    let stored = elements(fixture.reply(&format!("GEOPOS g{names}"))).into_iter().map(elements);
    stored.map(|pair| [0, 1].map(|axis| show(&pair[axis]).parse().unwrap())).collect()
}

#[test]
fn searches_agree_with_brute_force_near_the_poles_and_the_antimeridian() {
    /// The two formulas round differently, so a member this close to the edge may go either way.
    const TOLERANCE_METERS: f64 = 0.001;
    let mut fixture = Fixture::at(1_000_000);
    let mut runner = TestRunner::deterministic();
    let mut random = |max: f64| (-max..max).new_tree(&mut runner).unwrap().current();
    let valid = |[x, y]: Position| {
        let longitude = if x.abs() > 180.0 { (x + 180.0).rem_euclid(360.0) - 180.0 } else { x };
        [longitude, y.clamp(-MAX_LATITUDE, MAX_LATITUDE)]
    };
    let mut n_results = 0;
    for case in 0..300 {
        // From a meter to more than the circumference, and mostly large.
        let size = 10_f64.powf(7.7 - 7.7 * random(1.0).powi(2));
        let degrees = (size / EARTH_RADIUS).to_degrees();
        let longitude = [random(180.0), 180.0 + random(degrees), 180.0, -180.0, 0.0][case % 5];
        let polar = (MAX_LATITUDE + random(degrees)).copysign(random(1.0));
        let center = valid([longitude, [random(MAX_LATITUDE), polar, 0.0][case % 3]]);
        let spread = 2.0 * degrees / center[1].to_radians().cos();
        let nearby = |_| valid([center[0] + random(spread), center[1] + random(1.5 * degrees)]);
        let mut positions: Vec<_> = (0..60).map(nearby).collect();
        positions.extend([[180.0, center[1]], [-180.0, center[1]], [center[0], MAX_LATITUDE]]);
        let positions = replace_members(&mut fixture, &positions);

        let height = size * 4_f64.powf(random(1.0));
        let is_box = case % 2 == 0;
        let meters_outside = |position: Position| {
            if !is_box {
                return meters_between(center, position) - size;
            }
            let corner = [center[0], position[1]];
            let sideways = meters_between(corner, position) - size;
            sideways.max(meters_between(corner, center) - height / 2.0)
        };
        let shape = match is_box {
            true => format!("BYBOX {} {height}", 2.0 * size),
            false => format!("BYRADIUS {size}"),
        };
        let search = format!("GEOSEARCH g FROMLONLAT {} {} {shape} m ASC", center[0], center[1]);
        let results = elements(fixture.reply(&search));
        let index = |name| show(name).trim_matches('"').parse::<usize>().unwrap();
        let found: BTreeSet<_> = results.iter().map(index).collect();
        assert_eq!(found.len(), results.len(), "{search} repeats a member");
        for (n, position) in positions.iter().enumerate() {
            let outside = meters_outside(*position);
            let is_right = found.contains(&n) == (outside < 0.0);
            assert!(is_right || outside.abs() < TOLERANCE_METERS, "{search}: {position:?}");
        }
        let nearest = elements(fixture.reply(&format!("{search} COUNT 5")));
        assert_eq!(nearest, results[..results.len().min(5)], "{search}");
        n_results += results.len();
    }
    assert!((3_000..15_000).contains(&n_results), "{n_results} of 18,900 members were found");
}
