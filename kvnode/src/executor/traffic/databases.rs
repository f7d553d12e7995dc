//! Pure. Turns the running totals of each database's commands and evictions into rates.

use std::collections::BTreeMap;
use std::time::Duration;

use resp::redis::DATABASES;
use shard_api::DatabaseActivity;

/// A count for each of the clients' databases.
pub(super) type Counts = [u64; DATABASES as usize];

/// Counts evictions, and holds the rates of the last interval.
#[derive(Debug, Default)]
pub(crate) struct DatabaseMeter {
    pub(crate) evictions: Counts,
    /// The totals at the start of the current interval.
    earlier_commands: Counts,
    earlier_evictions: Counts,
    /// Omits the databases whose figures are all zero.
    pub(crate) activity: BTreeMap<u8, DatabaseActivity>,
}

impl DatabaseMeter {
    pub(crate) fn count_eviction(&mut self, database: u8) {
        if let Some(count) = self.evictions.get_mut(usize::from(database)) {
            *count += 1;
        }
    }

    /// Updates the activity, given the running totals of commands.
    pub(crate) fn end_interval(&mut self, duration: Duration, commands: &Counts) {
        let rate = |count: u64| (count as f64 / duration.as_secs_f64()).ceil() as u64;
        let all = (0..commands.len()).map(|index| DatabaseActivity {
            commands_per_second: rate(commands[index] - self.earlier_commands[index]),
            evictions_per_second: rate(self.evictions[index] - self.earlier_evictions[index]),
            evicted_keys: self.evictions[index],
        });
        let active = (0..DATABASES).zip(all).filter(|(_, it)| *it != DatabaseActivity::default());
        self.activity = active.collect();
        self.earlier_commands = *commands;
        self.earlier_evictions = self.evictions;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_one_interval_and_evicted_keys_accumulate() {
        let mut meter = DatabaseMeter::default();
        let mut commands = Counts::default();
        commands[0] = 1;
        commands[15] = 40;
        (0..6).for_each(|_| meter.count_eviction(15));
        for expected in [vec![(0, 1, 0, 0), (15, 20, 3, 6)], vec![(15, 0, 0, 6)]] {
            meter.end_interval(Duration::from_secs(2), &commands);
            let figures = meter.activity.iter().map(|(database, it)| {
                (*database, it.commands_per_second, it.evictions_per_second, it.evicted_keys)
            });
            assert_eq!(figures.collect::<Vec<_>>(), expected);
        }
    }
}
