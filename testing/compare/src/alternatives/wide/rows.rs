//! Pure. Judges and formats the results of the wide benchmark.

use serde::Serialize;

use crate::goals::{Figure, Goal};
use crate::table::{markdown, number};

/// A case is slow if it exceeds each of these ratios for which it has a figure.
const SLOW_BESIDE_VALKEY: f64 = 10.0;
const SLOW_BESIDE_KVROCKS: f64 = 2.0;
const MAX_ONE_KEY_BESIDE_KVROCKS: f64 = 1.5;

/// CPU microseconds for an operation. A peer that cannot run the case has no figure.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Row {
    pub(super) case: String,
    pub(super) one_key: bool,
    pub(super) ringkv_us: f64,
    pub(super) valkey_us: Option<f64>,
    pub(super) kvrocks_us: Option<f64>,
}

impl Row {
    fn ratios(&self) -> [Option<f64>; 2] {
        [self.valkey_us, self.kvrocks_us].map(|theirs| Some(self.ringkv_us / theirs?))
    }

    /// The factor by which the case must get faster not to be slow, or 0 if no peer has a figure.
    fn excess(&self) -> f64 {
        let limits = self.ratios().into_iter().zip([SLOW_BESIDE_VALKEY, SLOW_BESIDE_KVROCKS]);
        limits.filter_map(|(ratio, limit)| Some(ratio? / limit)).reduce(f64::min).unwrap_or(0.0)
    }

    fn is_slow(&self) -> bool {
        self.excess() > 1.0
    }

    fn trails_on_one_key(&self) -> bool {
        let [_, kvrocks] = self.ratios();
        self.one_key && kvrocks.is_some_and(|ratio| ratio > MAX_ONE_KEY_BESIDE_KVROCKS)
    }
}

/// Puts the worst ratio first: the slow cases, and then those that are closest to being slow.
pub(super) fn sort(rows: &mut [Row]) {
    rows.sort_by(|a, b| b.excess().total_cmp(&a.excess()));
}

pub(super) fn table(rows: &[Row]) -> String {
    let line = |row: &Row| {
        let show = |figure: Option<f64>| number(figure.unwrap_or(f64::NAN));
        let [by_valkey, by_kvrocks] = row.ratios().map(show);
        let marks = [row.is_slow().then_some("slow"), row.trails_on_one_key().then_some("one key")];
        let marks = Vec::from_iter(marks.into_iter().flatten()).join(", ");
        let [ringkv, valkey, kvrocks] =
            [Some(row.ringkv_us), row.valkey_us, row.kvrocks_us].map(show);
        [row.case.clone(), ringkv, valkey, kvrocks, by_valkey, by_kvrocks, marks]
    };
    let headers = [
        "CPU time for an operation",
        "ringkv, µs",
        "Valkey, µs",
        "Kvrocks, µs",
        "÷ Valkey",
        "÷ Kvrocks",
        "missed",
    ];
    markdown(headers, &Vec::from_iter(rows.iter().map(line)))
}

pub(super) fn goals(rows: &[Row]) -> [Figure; 2] {
    let count =
        |is_counted: fn(&Row) -> bool| rows.iter().filter(|it| is_counted(it)).count() as f64;
    let slow = format!(
        "of {} cases, slow: over {SLOW_BESIDE_VALKEY} times Valkey's CPU time and \
         {SLOW_BESIDE_KVROCKS} times Kvrocks'",
        rows.len()
    );
    let trailing = format!(
        "of {} cases on one key, over {MAX_ONE_KEY_BESIDE_KVROCKS} times Kvrocks' CPU time",
        count(|row| row.one_key && row.kvrocks_us.is_some())
    );
    [
        Figure::new(slow, count(Row::is_slow), Goal::AtMost(0.0)),
        Figure::new(trailing, count(Row::trails_on_one_key), Goal::AtMost(0.0)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(valkey_us: Option<f64>, kvrocks_us: Option<f64>) -> Row {
        Row { case: String::new(), one_key: true, ringkv_us: 60.0, valkey_us, kvrocks_us }
    }

    #[test]
    fn a_case_is_slow_if_it_exceeds_the_limit_of_every_peer_that_runs_it() {
        for (valkey, kvrocks, is_slow, trails) in [
            (Some(5.0), Some(29.0), true, true),
            (Some(5.0), Some(30.0), false, true),
            (Some(6.0), Some(1.0), false, true),
            (Some(1.0), Some(40.0), false, false),
            (Some(5.0), None, true, false),
            (None, Some(29.0), true, true),
            (None, None, false, false),
        ] {
            let row = row(valkey, kvrocks);
            assert_eq!((row.is_slow(), row.trails_on_one_key()), (is_slow, trails), "{row:?}");
        }
    }

    #[test]
    fn slow_cases_come_first() {
        let mut rows = [row(None, None), row(Some(0.1), Some(60.0)), row(Some(5.0), Some(20.0))];
        sort(&mut rows);
        assert_eq!(rows.map(|it| it.valkey_us), [Some(5.0), Some(0.1), None]);
    }
}
