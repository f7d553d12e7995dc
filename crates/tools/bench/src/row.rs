//! Pure. The CSV row that records the parameters and results of one run.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::result::RunResult;

/// One run, with its fields in column order. docs/reference/benchmarks.md describes the columns. An
/// unset parameter leaves its column empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "docs/reference/benchmarks.md describes the columns")]
pub struct Row {
    pub version: String,
    pub date: String,
    pub target: String,
    pub servers: Option<u16>,
    pub cpus: u64,
    pub r#loop: String,
    pub rate: Option<u64>,
    pub clients: u32,
    pub threads: u32,
    pub pipeline: u32,
    pub requests: Option<u64>,
    pub seconds: Option<f64>,
    pub warmup_s: f64,
    pub value_size: u32,
    pub keys: u64,
    pub distribution: String,
    pub mix: String,
    pub preload: bool,
    pub verify: bool,
    pub seed: u64,
    pub sweep: String,
    pub point: String,
    pub repetition: u32,
    pub elapsed_s: f64,
    pub operations: u64,
    pub throughput: f64,
    pub errors: u64,
    pub error_kinds: String,
    pub violations: u64,
    pub bytes_sent: u64,
    pub bytes_received: u64,
    pub min_us: f64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub max_us: f64,
    pub get_operations: u64,
    pub get_p50_us: f64,
    pub get_p99_us: f64,
    pub get_max_us: f64,
    pub set_operations: u64,
    pub set_p50_us: f64,
    pub set_p99_us: f64,
    pub set_max_us: f64,
    pub incr_operations: u64,
    pub incr_p50_us: f64,
    pub incr_p99_us: f64,
    pub incr_max_us: f64,
    pub del_operations: u64,
    pub del_p50_us: f64,
    pub del_p99_us: f64,
    pub del_max_us: f64,
    pub exists_operations: u64,
    pub exists_p50_us: f64,
    pub exists_p99_us: f64,
    pub exists_max_us: f64,
}

impl Row {
    /// Builds the row for a run that ended at `ended_unix_ms` on a machine with `cpus` CPUs. The
    /// sweep columns are left empty.
    pub fn new(plan: &Plan, result: &RunResult, cpus: u64, ended_unix_ms: u64) -> Self {
        let ended = i64::try_from(ended_unix_ms / 1_000).unwrap_or(i64::MAX);
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            date: Timestamp::from_second(ended).unwrap_or(Timestamp::MAX).to_string(),
            target: plan.target.clone(),
            servers: plan.servers,
            cpus,
            r#loop: if plan.rate.is_some() { "open" } else { "closed" }.to_owned(),
            rate: plan.rate,
            clients: plan.clients,
            threads: plan.threads_used(cpus),
            pipeline: plan.pipeline,
            requests: plan.seconds.is_none().then_some(plan.requests),
            seconds: plan.seconds.map(|time| time.as_secs_f64()),
            warmup_s: plan.warmup_seconds.as_secs_f64(),
            value_size: plan.value_size,
            keys: plan.keys,
            distribution: plan.distribution.to_string(),
            mix: plan.mix.to_string(),
            preload: plan.preload,
            verify: plan.verify,
            seed: plan.seed,
            ..Self::results(result)
        }
    }

    fn results(result: &RunResult) -> Self {
        let kinds = result.error_kinds.iter().map(|(kind, count)| format!("{kind}={count}"));
        let [get, set, incr, del, exists] = ["get", "set", "incr", "del", "exists"]
            .map(|kind| result.kinds.get(kind).copied().unwrap_or_default());
        Self {
            repetition: 1,
            elapsed_s: result.elapsed_s,
            operations: result.operations,
            throughput: result.throughput,
            errors: result.errors,
            error_kinds: kinds.collect::<Vec<_>>().join(" "),
            violations: result.violations,
            bytes_sent: result.bytes_sent,
            bytes_received: result.bytes_received,
            min_us: result.latency.min_us,
            p50_us: result.latency.p50_us,
            p90_us: result.latency.p90_us,
            p99_us: result.latency.p99_us,
            p999_us: result.latency.p999_us,
            max_us: result.latency.max_us,
            get_operations: get.operations,
            get_p50_us: get.p50_us,
            get_p99_us: get.p99_us,
            get_max_us: get.max_us,
            set_operations: set.operations,
            set_p50_us: set.p50_us,
            set_p99_us: set.p99_us,
            set_max_us: set.max_us,
            incr_operations: incr.operations,
            incr_p50_us: incr.p50_us,
            incr_p99_us: incr.p99_us,
            incr_max_us: incr.max_us,
            del_operations: del.operations,
            del_p50_us: del.p50_us,
            del_p99_us: del.p99_us,
            del_max_us: del.max_us,
            exists_operations: exists.operations,
            exists_p50_us: exists.p50_us,
            exists_p99_us: exists.p99_us,
            exists_max_us: exists.max_us,
            ..Self::default()
        }
    }
}
