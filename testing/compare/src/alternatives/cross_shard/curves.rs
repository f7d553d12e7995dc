//! Pure. Throughput by the number of shards or routers, as a table and as the input of a chart.

use crate::rounds::{Rounds, Spread};
use crate::table::{markdown, number};

/// The requests per second of several workloads, at four sizes of a cluster.
pub(crate) struct Curves {
    /// What is counted, in the plural.
    variable: &'static str,
    counts: [u16; 4],
    pub(crate) conditions: String,
    rates: Vec<(&'static str, [Spread; 4])>,
}

impl Curves {
    pub(crate) const fn new(variable: &'static str, counts: [u16; 4], conditions: String) -> Self {
        Self { variable, counts, conditions, rates: Vec::new() }
    }

    /// Adds a workload whose rounds have a side for each count.
    pub(crate) fn add<T>(&mut self, work: &'static str, rounds: &Rounds<T>, rate: fn(&T) -> f64) {
        let rates = std::array::from_fn(|side| Spread::of(rounds.of_side(side).map(rate)));
        self.rates.push((work, rates));
    }

    /// The path of the chart within the manual.
    pub(crate) fn chart(&self) -> String {
        format!("figures/by-{}.svg", self.variable)
    }

    pub(crate) fn table(&self) -> String {
        let with_label = |label: String, [first, second, third, fourth]: [String; 4]| {
            [label, first, second, third, fourth]
        };
        let label = format!("Per second, by {}", self.variable);
        let headers = with_label(label, self.counts.map(|count| count.to_string()));
        let lines = self.rates.iter().map(|(work, rates)| {
            with_label((*work).to_owned(), rates.map(|rate| number(rate.median)))
        });
        markdown(headers.each_ref().map(String::as_str), &Vec::from_iter(lines))
    }

    pub(crate) fn csv(&self) -> String {
        let Self { variable, conditions, .. } = self;
        let mut csv = format!("# {conditions}\nwork,variable,count,throughput,low,high\n");
        for (work, rates) in &self.rates {
            for (count, Spread { min, median, max }) in self.counts.iter().zip(rates) {
                csv.push_str(&format!("{work},{variable},{count},{median:.1},{min:.1},{max:.1}\n"));
            }
        }
        csv
    }
}
