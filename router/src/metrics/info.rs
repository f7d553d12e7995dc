//! Shell. The statistics of INFO, which count from the last CONFIG RESETSTAT. That command only
//! records a baseline, because the same counters must never decrease for Prometheus.

use std::collections::BTreeMap;

use resp::commands::{COMMANDS, CommandSpec};
use resp::redis::CommandStats;

use super::latency::Distribution;
use super::{Metrics, errors};
use crate::audit::Reason;
use crate::console::statistics;

/// The counters that CONFIG RESETSTAT resets, apart from those of single commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) connections: u64,
    pub(crate) rejected_connections: u64,
    pub(crate) evicted_clients: u64,
    /// The number for each of [`Reason::ALL`].
    pub(crate) refusals: [u64; Reason::ALL.len()],
    pub(crate) commands: u64,
    pub(crate) input_bytes: u64,
    pub(crate) output_bytes: u64,
    pub(crate) keyspace_hits: u64,
    pub(crate) keyspace_misses: u64,
    pub(crate) expired_keys: u64,
    pub(crate) evicted_keys: u64,
    errors: [u64; errors::FIELDS.len()],
}

impl Totals {
    /// The number of error replies with each code, by the name of its field in INFO.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        errors::FIELDS.into_iter().zip(self.errors)
    }

    fn counters(&mut self) -> impl Iterator<Item = &mut u64> {
        let named = [
            &mut self.connections,
            &mut self.rejected_connections,
            &mut self.evicted_clients,
            &mut self.commands,
            &mut self.input_bytes,
            &mut self.output_bytes,
            &mut self.keyspace_hits,
            &mut self.keyspace_misses,
            &mut self.expired_keys,
            &mut self.evicted_keys,
        ];
        named.into_iter().chain(&mut self.errors).chain(&mut self.refusals)
    }
}

/// The counters of one command, summed over all threads.
#[derive(Debug, Default)]
struct CommandTotals {
    latencies: Distribution,
    untimed: u64,
    rejected: u64,
    failed: u64,
}

/// The counters at the last CONFIG RESETSTAT.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    totals: Totals,
    /// By the name of the command.
    commands: BTreeMap<&'static str, CommandTotals>,
}

impl Metrics {
    pub(crate) fn reset_statistics(&self) {
        let mut baseline = self.baseline.lock();
        baseline.totals = self.totals_since_start();
        baseline.commands = COMMANDS.iter().map(|it| (it.name, self.command_totals(it))).collect();
    }

    /// The counters since the last reset.
    pub(crate) fn totals(&self) -> Totals {
        let mut baseline = self.baseline.lock();
        let mut totals = self.totals_since_start();
        for (total, base) in totals.counters().zip(baseline.totals.counters()) {
            // The counters of a shard start again when it restarts.
            *base = (*base).min(*total);
            *total -= *base;
        }
        totals
    }

    /// The statistics of the commands that have been used since the last reset.
    pub(crate) fn command_stats(&self) -> Vec<CommandStats> {
        let baseline = self.baseline.lock();
        let zero = CommandTotals::default();
        let all = COMMANDS.iter().map(|spec| {
            let base = baseline.commands.get(spec.name).unwrap_or(&zero);
            let totals = self.command_totals(spec);
            let latencies = totals.latencies.since(&base.latencies);
            CommandStats {
                name: spec.name,
                calls: latencies.count() + totals.untimed - base.untimed,
                rejected_calls: totals.rejected - base.rejected,
                failed_calls: totals.failed - base.failed,
                latency: latencies.summary(),
            }
        });
        all.filter(|stats| stats.calls + stats.rejected_calls > 0).collect()
    }

    fn totals_since_start(&self) -> Totals {
        let (_, lookups) = statistics::totals(&self.statistics());
        Totals {
            connections: self.sum(|of| &of.clients_accepted),
            rejected_connections: self.sum(|of| &of.clients_refused),
            evicted_clients: self.sum(|of| &of.clients_disconnected),
            refusals: self.audit.refusals.lock().totals,
            commands: self.sum(|of| &of.commands),
            input_bytes: self.sum(|of| &of.input_bytes),
            output_bytes: self.sum(|of| &of.output_bytes),
            keyspace_hits: lookups.hits,
            keyspace_misses: lookups.misses,
            expired_keys: lookups.expired,
            evicted_keys: lookups.evicted,
            errors: std::array::from_fn(|index| self.sum(|of| &of.errors.by_code[index])),
        }
    }

    fn command_totals(&self, spec: &CommandSpec) -> CommandTotals {
        let index = spec.id as usize;
        let latencies = self.threads.iter().map(|thread| &thread.latencies);
        CommandTotals {
            latencies: Distribution::of_command(latencies, spec.id),
            untimed: self.sum(|of| &of.calls.0[index].untimed),
            rejected: self.sum(|of| &of.calls.0[index].rejected),
            failed: self.sum(|of| &of.calls.0[index].failed),
        }
    }
}
