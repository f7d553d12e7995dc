//! Tests the statistics, the tables and the page of the release benchmark.

use std::num::NonZeroU32;

use bench::plot::{self, Format};

use super::page::{self, Conditions};
use super::results::{Ratio, Section, clients_table, cost_table, cpu_table, grouped, ratios_table};
use crate::alternatives::cross_shard::curves::Curves;
use crate::alternatives::rebalance::results::Move;
use crate::alternatives::results::{Row, Sample};
use crate::alternatives::workload::Durability;
use crate::rounds::Rounds;
use crate::traffic::ClientStats;

/// A row in which ringkv is N times as fast as both peers in round N.
fn row(workload: &str, rounds: u32) -> Row {
    let mut ours = (1..).map(|round| f64::from(round * 1_000));
    let sides = ["ringkv", "Valkey", "Kvrocks"];
    let rounds = Rounds::measure(rounds.try_into().unwrap(), &sides, |side| {
        Ok(Sample {
            side,
            per_second: if *side == "ringkv" { ours.next().unwrap() } else { 1_000.0 },
            p50_ms: 0.5,
            p99_ms: 2.0,
            proxy_cpu_seconds: 1.0,
            storage_cpu_seconds: 3.0,
            idle_share: 0.01,
            client_share: 0.4,
        })
    });
    let workload = workload.parse().unwrap();
    let rounds = rounds.unwrap();
    Row { durability: Durability::Everysec, workload, shards: None, requests: 500_000, rounds }
}

fn section(rounds: u32) -> Section {
    let rows = [row("get,50,16,100", rounds), row("set,50,1,100", rounds)];
    Section { shape: "one thread".into(), ..Section::of("Keys", "How.".into(), "of 1,000", &rows) }
}

fn conditions(is_dist: bool) -> Conditions {
    Conditions {
        version: "1.2.3".into(),
        commit: "abc".into(),
        is_dist,
        date: "2026-01-02".into(),
        cpu: "Xeon".into(),
        cores: 2,
        peers: vec![("Valkey", "9.1.0".into())],
    }
}

/// Ignores the padding of tables.
#[track_caller]
fn assert_contains(text: &str, part: &str) {
    let words: Vec<_> = text.split_whitespace().collect();
    assert!(words.join(" ").contains(part), "{part} in\n{text}");
}

#[test]
fn too_few_rounds_give_a_range_instead_of_a_confidence_interval() {
    assert_contains(&section(9).to_string(), "| 5,000/s | 1,000/s | 5.00 | 2.00 to 8.00 | 9 |");
    assert_contains(&section(5).to_string(), "| 3.00 | 1.00 to 5.00 (range) | 5 |");
}

#[test]
fn ratios_are_ordered_by_peer() {
    let peers: Vec<_> = section(1).ratios.iter().map(|ratio| ratio.peer).collect();
    assert_eq!(peers, ["Valkey", "Valkey", "Kvrocks", "Kvrocks"]);
}

#[test]
fn a_shorter_rebalance_is_faster_and_reports_the_clients_during_it() {
    let stats =
        Some([9.0, 7.0].map(|per_second| ClientStats { per_second, p99_ms: 3.0, errors: 1 }));
    let rounds = Rounds::measure(2_u32.try_into().unwrap(), &[5.0, 40.0], |seconds| {
        Ok(Move { seconds: *seconds, keys: 250, stats, ..Move::default() })
    });
    let rounds = rounds.unwrap();
    let ratio = Ratio::of_times("Scaling".into(), "Redis", &rounds, |it| it.seconds);
    assert_contains(&ratios_table([ratio].iter()), "| 5.0 s | 40.0 s | 8.00 |");
    assert_contains(&clients_table(&rounds), "| ringkv | 250 | 7 | 3.00 | 2 |");
}

#[test]
fn more_cpu_time_is_slower() {
    let rounds = Rounds::measure(2_u32.try_into().unwrap(), &[20.0, 10.0], |micros| Ok(*micros));
    let ratio = Ratio::of_cpu_micros("Job".into(), "Valkey", &rounds.unwrap());
    assert_contains(&ratios_table([ratio].iter()), "| 20.0 µs | 10.0 µs | 0.5");
}

#[test]
fn cpu_time_is_per_request_and_grouped_by_workload() {
    let rows = [(5, "get,1,1,1"), (5, "set,1,1,1"), (30, "get,1,1,1")]
        .map(|(shards, workload)| Row { shards: Some(shards), ..row(workload, 1) });
    assert_contains(&cpu_table(&rows), "| GET | 5 | 2.00 | 6.00 | 8.00 | 1,000 | | GET | 30 |");
}

#[test]
fn the_cost_is_that_of_all_servers_and_is_compared_with_its_goal() {
    let mut row = row("mget,48,1,200", 1);
    let ours = *row.rounds.of_side(0).next().unwrap();
    let theirs =
        Sample { side: "Valkey", proxy_cpu_seconds: 0.0, storage_cpu_seconds: 1.0, ..ours };
    row.rounds = Rounds::measure(NonZeroU32::MIN, &[ours, theirs], |it| Ok(*it)).unwrap();
    let rows = [row];
    let cost = "| MGET of 10 keys | 2.00 | 6.00 | 2.00 | 4.00 (4.00, 4.00) |";
    assert_contains(&cost_table(&rows, &[4.0]), &format!("{cost} 4.00 |"));
    assert_contains(&cost_table(&rows, &[3.0]), &format!("{cost} 3.00, missed |"));
    assert_contains(&cost_table(&rows, &[]), &format!("{cost} - |"));
    let speed = ratios_table([Ratio::of_cpu_time(&rows[0])].iter());
    assert_contains(&speed, "| Valkey | 8.00 µs | 2.00 µs | 0.25 |");
}

#[test]
fn the_page_and_the_chart_give_the_shape_of_each_headline() {
    let sections = [Section { shape: "apart".into(), ..section(9) }, section(9), section(9)];
    let text = page::markdown(&conditions(true), 1, &sections);
    assert_contains(&text, "- (a) apart - (b) one thread ## Keys Shape and size: apart.");
    assert_eq!(text.matches("| (b) Pipelined GET").count(), 2);
    let csv = page::csv(&conditions(true), &sections).unwrap();
    assert!(csv.lines().next().unwrap().ends_with("(a) apart · (b) one thread"), "{csv}");
}

#[test]
fn the_page_repeats_the_headlines_and_states_the_conditions() {
    let text = page::markdown(&conditions(true), 1, &[section(9)]);
    assert_eq!([text.matches("GET of").count(), text.matches("SET of").count()], [3, 2]);
    for part in ["1.2.3, `dist` build of commit `abc`", "2026-01-02", "Xeon, 2 cores", "9.1.0"] {
        assert_contains(&text, part);
    }
    assert!(text.ends_with('\n') && !text.contains(" \n") && !text.contains("\n\n\n"), "{text}");
    assert!(!conditions(false).table().contains("dist"));
}

#[test]
fn the_chart_shows_the_headlines_and_marks_ranges() {
    let csv = page::csv(&conditions(true), &[section(9), section(2)]).unwrap();
    let expected = [
        "\"(a) Pipelined GET of 1,000\",Valkey,5.00,2.00,8.00",
        "\"(a) Pipelined GET of 1,000 *\",Valkey,1.50,1.00,2.00",
    ];
    assert_eq!(csv.lines().skip(2).collect::<Vec<_>>(), expected);
    let svg = plot::draw(&csv, None, None, Format::Svg).unwrap();
    assert_contains(&String::from_utf8(svg).unwrap(), "1.50×");
}

#[test]
fn throughput_by_shards_has_a_table_and_a_chart() {
    let rates = [100.0, 200.0, 390.0, 750.0];
    let rounds = Rounds::measure(2_u32.try_into().unwrap(), &rates, |rate| Ok(*rate)).unwrap();
    let mut curves = Curves::new("shards", [1, 2, 4, 8], "Slow, small shards".into());
    curves.add("GETs", &rounds, |rate| *rate);
    let svg = plot::draw(&curves.csv(), None, None, Format::Svg).unwrap();
    assert_contains(&String::from_utf8(svg).unwrap(), "Throughput by the number of shards");
    let text = page::markdown(&conditions(true), 1, &[Section::of_curves("Shards", curves)]);
    assert_contains(&text, "(../figures/by-shards.svg)");
    assert_contains(&text, "| GETs | 100 | 200 | 390 | 750 |");
}

#[test]
fn versions_are_found_among_other_words() {
    for (text, expected) in [
        ("Valkey server v=9.1.0 sha=30d80890:0 malloc=jemalloc-5.3.0", Some("9.1.0")),
        ("This is nutcracker-0.5.0\n", Some("0.5.0")),
        ("Error 2.", None),
    ] {
        assert_eq!(page::version_in(text), expected);
    }
}

#[test]
fn thousands_are_separated() {
    assert_eq!([0.0, 999.6, 1_050_007.0].map(grouped), ["0", "1,000", "1,050,007"]);
}
