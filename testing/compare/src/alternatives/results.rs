//! Pure. What came of the cells of a comparison.

use super::cell::{Cell, Durability, Kind};
use crate::goals::{Figure, Goal};
use crate::rounds::{Rounds, Spread};
use crate::table::{markdown, number};

/// From this share on the client has no time left: it may be what is measured.
const BUSY: f64 = 0.9;

/// One round of one side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) side: &'static str,
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// Seconds of processor time that what is in front of the servers has used.
    pub(crate) front_cpu_seconds: f64,
    /// The same of the servers.
    pub(crate) servers_cpu_seconds: f64,
    /// The share of one processor that all sides without load used meanwhile.
    pub(crate) idle_share: f64,
    /// The share of one processor that the client used.
    pub(crate) client_share: f64,
}

/// A cell with all its rounds.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) durability: Durability,
    pub(crate) cell: Cell,
    /// Where a comparison varies their number.
    pub(crate) servers: Option<usize>,
    /// Requests of each round.
    pub(crate) requests: u64,
    pub(crate) rounds: Rounds<Sample>,
}

impl Row {
    /// As people name it.
    pub(crate) fn name(&self) -> String {
        let servers = self.servers.map(|servers| format!(", {servers} servers"));
        format!("{} {}{}", self.durability.name(), self.cell, servers.unwrap_or_default())
    }

    /// The sides, from ours on.
    pub(crate) fn sides(&self) -> impl Iterator<Item = (usize, &'static str)> {
        (0..).map_while(|side| Some((side, self.rounds.of_side(side).next()?.side)))
    }

    /// Ours by that side.
    pub(crate) fn ratio(&self, side: usize) -> Spread {
        self.rounds.ratio(side, |sample| sample.per_second)
    }

    /// The ratios that have a goal.
    pub(crate) fn goals(&self) -> Vec<Figure> {
        let figures = self.sides().skip(1).filter_map(|(side, name)| {
            let goal = self.cell.goal(self.durability, name)?;
            let what = format!("{}, ringkv ÷ {name}", self.name());
            Some(Figure::new(what, self.ratio(side).median, Goal::AtLeast(goal)))
        });
        figures.collect()
    }

    /// Sides that the client may have held back.
    pub(crate) fn held_back(&self) -> Vec<String> {
        let is_busy = |side| self.rounds.median(side, |sample| sample.client_share) >= BUSY;
        let busy = self.sides().filter(|(side, _)| is_busy(*side));
        busy.map(|(_, name)| format!("{} on {name}", self.name())).collect()
    }

    fn line(&self, side: usize, name: &str) -> [String; 8] {
        let median = |figure: fn(&Sample) -> f64| self.rounds.median(side, figure);
        // Nobody counts the SETs beside, which take their part.
        let is_known = self.cell.kind != Kind::GetBesideSet;
        let millions = if is_known { self.requests as f64 / 1e6 } else { f64::NAN };
        [
            self.name(),
            name.to_owned(),
            if side == 0 { String::new() } else { self.ratio(side).to_string() },
            number(median(|sample| sample.per_second)),
            number(median(|sample| sample.p50_ms)),
            number(median(|sample| sample.p99_ms)),
            number(median(|sample| sample.front_cpu_seconds) / millions),
            number(median(|sample| sample.servers_cpu_seconds) / millions),
        ]
    }
}

/// All of them for people, a line for each side.
pub(crate) fn table(rows: &[Row]) -> String {
    let heads = [
        "cell",
        "side",
        "ringkv ÷ side (min, max)",
        "requests/s",
        "p50 ms",
        "p99 ms",
        "CPU s of 1M requests: front",
        "servers",
    ];
    let lines = rows.iter().flat_map(|row| row.sides().map(|(side, name)| row.line(side, name)));
    markdown(heads, &lines.collect::<Vec<_>>())
}

/// What the sides without load have used of a processor.
pub(crate) fn idle_share(rows: &[Row]) -> Spread {
    let samples = rows.iter().flat_map(|row| row.rounds.all());
    Spread::of(samples.map(|sample| sample.idle_share))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::goals::missed;

    /// A round of two sides with these rates.
    fn row(cell: &str, ours: f64, theirs: f64) -> Row {
        let sides = [("ringkv", ours, 0.4), ("nutcracker", theirs, 0.95)];
        let rounds =
            Rounds::measure(NonZeroU32::MIN, &sides, |(side, per_second, client_share)| {
                Ok(Sample {
                    side,
                    per_second: *per_second,
                    p50_ms: 0.5,
                    p99_ms: 2.0,
                    front_cpu_seconds: 1.0,
                    servers_cpu_seconds: 3.0,
                    idle_share: 0.01,
                    client_share: *client_share,
                })
            });
        let (durability, cell) = (Durability::Everysec, cell.parse().unwrap());
        Row { durability, cell, servers: None, requests: 500_000, rounds: rounds.unwrap() }
    }

    #[test]
    fn what_is_missed_or_in_doubt_is_told() {
        assert_eq!(missed(&row("set,1,1,16", 10.0, 10.0).goals()), Vec::<String>::new());
        let row = row("get,1,1,16", 9.0, 10.0);
        let expected = "everysec get,1,1,16, ringkv ÷ nutcracker: 0.90, goal at least 1.00";
        assert_eq!(missed(&row.goals()), [expected]);
        assert_eq!(row.held_back(), ["everysec get,1,1,16 on nutcracker"]);
        assert_eq!(idle_share(&[row]).max, 0.01);
    }

    #[test]
    fn the_table_has_a_line_for_each_side_with_its_cost_where_that_is_known() {
        let rows = [row("set,50,1,16", 300.0, 100.0), row("get-beside-set,50,1,256", 1.0, 1.0)];
        let text = table(&rows);
        assert_eq!(text.lines().count(), 2 + 4, "{text}");
        for part in ["| 3.00 (3.00, 3.00) ", "| 300 ", "| 100 ", "| 0.50 ", "| 2.00 ", "| 6.00 "] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert_eq!(text.matches("| 6.00 ").count(), 2, "{text}");
    }
}
