//! Shell. Scales a cluster under load to random sizes from 1 to 9 shards, often before the previous
//! change has finished, and occasionally kills the operator.
//!
//! | variable | meaning |
//! |---|---|
//! | `RINGKV_CHAOS_LOOPS` | the number of loops (default: 1) |
//! | `RINGKV_CHAOS_SEED` | the seed of a run to reproduce; each run prints its seed |

use std::time::{Duration, Instant};

use anyhow::Context;
use e2e::history::unix_ms;
use e2e::random::Random;

use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::exclusive_scenario_within;
use crate::harness::{operator, watchdog};

const MAX_SHARDS: u32 = 9;
/// A loop starts no further change after this time, or after `MAX_CHANGES` changes.
const LOOP_FOR: Duration = Duration::from_secs(75);
const MAX_CHANGES: u32 = 12;
const LOAD: Settings = Settings { keys: 6_000, value_bytes: 200, rate: 400 };

#[test]
fn random_scaling_under_load() -> anyhow::Result<()> {
    let seed = number("RINGKV_CHAOS_SEED")?.unwrap_or_else(unix_ms);
    let loops = number("RINGKV_CHAOS_LOOPS")?.unwrap_or(1);
    let limit = watchdog::default_limit() * u32::try_from(loops.max(1))?;
    exclusive_scenario_within("chaos", limit, |namespace| {
        println!("    seed {seed}; rerun: RINGKV_CHAOS_SEED={seed} RINGKV_CHAOS_LOOPS={loops}");
        let mut random = Random::new(seed);
        let cluster = Cluster::start(namespace, "demo", &small(3))?;
        for number in 1..=loops {
            one_loop(&cluster, &mut random).with_context(|| format!("loop {number} of {loops}"))?;
        }
        Ok(())
    })
}

/// Scales to several random sizes, then waits for the last and checks that only its PVCs remain.
fn one_loop(cluster: &Cluster, random: &mut Random) -> anyhow::Result<()> {
    let load = Load::start(cluster, LOAD, None)?;
    let started_at = Instant::now();
    let mut steps = Vec::new();
    for _ in 0..MAX_CHANGES {
        if started_at.elapsed() > LOOP_FOR {
            break;
        }
        let shards = number_of_shards(random)?;
        cluster.scale(shards)?;
        steps.push(shards.to_string());
        match random.below(4) {
            // Start the next change immediately.
            0 => {}
            1 => {
                operator::kill(cluster.settings)?;
                steps.push("operator killed".to_owned());
            }
            _ => cluster.wait_settled(shards).map(drop)?,
        }
    }
    let shards = number_of_shards(random)?;
    cluster.scale(shards)?;
    cluster.wait_settled(shards)?;
    cluster.wait_pvcs(0..shards)?;
    println!("    {}, and finally {shards}, in {:.0?}", steps.join(", "), started_at.elapsed());
    load.finish().map(drop)
}

fn number_of_shards(random: &mut Random) -> anyhow::Result<usize> {
    Ok(usize::try_from(1 + random.below(MAX_SHARDS))?)
}

fn number(variable: &str) -> anyhow::Result<Option<u64>> {
    let Ok(text) = std::env::var(variable) else { return Ok(None) };
    text.parse().map(Some).with_context(|| format!("{variable}={text} is not a number"))
}
