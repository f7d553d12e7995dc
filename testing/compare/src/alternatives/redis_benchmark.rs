//! Pure. Builds redis-benchmark command lines and parses the output.

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::workload::{Kind, Workload};

const MIN_REQUESTS: u64 = 100;
const MAX_REQUESTS: u64 = 50_000_000;
/// The number of keys in an MGET or MSET.
const KEYS_PER_COMMAND: usize = 10;

/// Throughput and latency of one run.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
pub(crate) struct BenchmarkResult {
    #[serde(rename = "rps")]
    pub(crate) per_second: f64,
    #[serde(rename = "p50_latency_ms")]
    pub(crate) p50_ms: f64,
    #[serde(rename = "p99_latency_ms")]
    pub(crate) p99_ms: f64,
}

/// Builds the arguments for a workload. `name` is the SHA-1 of the workload's script, if any.
pub(crate) fn arguments(
    workload: &Workload,
    port: u16,
    requests: u64,
    keys: u64,
    name: &str,
) -> String {
    let Workload { kind, connections, pipeline, value_bytes } = workload;
    let test = match (kind, kind.script()) {
        (_, Some((_, args))) => format!("EVALSHA {name} 1 {args}"),
        (Kind::Mget, _) => format!("MGET{}", " key:__rand_int__".repeat(KEYS_PER_COMMAND)),
        (Kind::Mset, _) => format!("MSET{}", " key:__rand_int__ v".repeat(KEYS_PER_COMMAND)),
        (Kind::Set, _) => "-t set".to_owned(),
        _ => "-t get".to_owned(),
    };
    format!(
        "-h 127.0.0.1 -p {port} --csv --precision 3 -c {connections} -P {pipeline} \
         -d {value_bytes} -r {keys} -n {requests} {test}"
    )
}

/// Parses the single CSV record that follows the header.
pub(crate) fn parse(text: &str) -> anyhow::Result<BenchmarkResult> {
    let lines = text.lines().filter(|line| line.starts_with('"'));
    let lines: String = lines.flat_map(|line| [line, "\n"]).collect();
    let mut outcomes = csv::Reader::from_reader(lines.as_bytes()).into_deserialize();
    let outcome: BenchmarkResult =
        outcomes.next().context("redis-benchmark printed no result")??;
    let figures = [outcome.per_second, outcome.p50_ms, outcome.p99_ms];
    ensure!(figures.iter().all(|it| it.is_finite() && *it >= 0.0), "invalid result: {outcome:?}");
    Ok(outcome)
}

/// Returns how many requests take about `seconds`, rounded up to a multiple of the requests in
/// flight. All sides get the same count, so it is based on the geometric mean of their rates.
pub(crate) fn requests_for(seconds: f64, per_second: &[f64], workload: &Workload) -> u64 {
    let sum: f64 = per_second.iter().map(|rate| rate.ln()).sum();
    let requests = (sum / per_second.len() as f64).exp() * seconds;
    (requests.round() as u64)
        .clamp(MIN_REQUESTS, MAX_REQUESTS)
        .next_multiple_of(workload.in_flight())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output captured from redis-benchmark 7.0.15.
    const SET: &str = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\
        \"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
        \"SET\",\"79365.08\",\"0.452\",\"0.024\",\"0.287\",\"0.823\",\"3.583\",\"31.951\"\n";

    #[test]
    fn columns_are_parsed_by_name() {
        let expected = BenchmarkResult { per_second: 79_365.08, p50_ms: 0.287, p99_ms: 3.583 };
        let warned = format!("WARNING: Could not fetch server CONFIG\n{SET}");
        assert_eq!(parse(&warned).unwrap(), expected);
        let (names, _) = SET.split_once('\n').unwrap();
        for text in ["", "Could not connect to Redis at 127.0.0.1:1: Connection refused", names] {
            assert!(parse(text).is_err(), "{text}");
        }
        for figure in ["", "nan", "inf", "-1", "x"] {
            assert!(parse(&SET.replace("79365.08", figure)).is_err(), "{figure}");
        }
        assert!(parse(&SET.replace("p99_latency_ms", "p98_latency_ms")).is_err());
    }

    #[test]
    fn the_number_of_requests_follows_from_the_rates() {
        for (workload, seconds, rates, expected) in [
            ("set,1,1,16", 2.0, &[10_000.0][..], 20_000),
            ("set,1,1,16", 1.0, &[40_000.0, 90_000.0], 60_000),
            ("set,1,1,16", 1.0, &[7.0], MIN_REQUESTS),
            ("set,1,1,16", 1e9, &[1e9], MAX_REQUESTS),
            ("set,200,100,16", 1.0, &[50_000.0], 60_000),
        ] {
            assert_eq!(
                requests_for(seconds, rates, &workload.parse().unwrap()),
                expected,
                "{workload}"
            );
        }
    }

    #[test]
    fn builds_the_command_line_for_a_workload() {
        let args = arguments(&"get-beside-set,1,16,256".parse().unwrap(), 7, 1_000, 99, "");
        assert!(args.ends_with("-c 1 -P 16 -d 256 -r 99 -n 1000 -t get"), "{args}");
        let args = arguments(&"release,1,1,16".parse().unwrap(), 7, 1_000, 99, "5e");
        assert!(args.ends_with(" EVALSHA 5e 1 key:__rand_int__ token"), "{args}");
        let args = arguments(&"mset,1,1,16".parse().unwrap(), 7, 1_000, 99, "");
        assert!(args.contains("-n 1000 MSET key:"), "{args}");
        assert_eq!(args.matches(" key:__rand_int__ v").count(), 10);
    }
}
