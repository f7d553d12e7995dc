//! Pure. The options of `ringkv local` for automatic balancing, which cluster.json saves.

use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use rebalance::AutoBalance;
use serde::{Deserialize, Serialize};

use crate::options::group::OptionGroup;
use crate::options::number::Unit;

/// An option is `None` if it has never been given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
pub(super) struct Balancing {
    /// Balance the shards whenever one stays too large or too busy [default: false; saved]
    #[arg(long, value_name = "BOOL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    auto_balance: Option<bool>,
    /// Size or load of a shard, in percent of the mean, above which --auto-balance acts [default:
    /// 125; saved]
    #[arg(long, value_name = "PERCENT", value_parser = Unit::Percent.within::<u16>(110..=1_000))]
    #[serde(skip_serializing_if = "Option::is_none")]
    balance_threshold: Option<u16>,
    /// How long --auto-balance waits after a rebalance or a start [default: 600; saved]
    #[arg(long, value_name = "SECONDS", value_parser = Unit::Seconds.at_least::<u32>(10))]
    #[serde(skip_serializing_if = "Option::is_none")]
    balance_cooldown: Option<u32>,
}

impl OptionGroup for Balancing {}

impl Balancing {
    /// The coordinator's settings, or `None` if automatic balancing is off.
    pub(super) fn auto(self) -> Option<AutoBalance> {
        let threshold = self.balance_threshold.map(|percent| f64::from(percent) / 100.0);
        let cooldown = self.balance_cooldown.map(|seconds| Duration::from_secs(seconds.into()));
        (self.auto_balance == Some(true)).then_some(AutoBalance {
            threshold: threshold.unwrap_or(AutoBalance::DEFAULT.threshold),
            cooldown: cooldown.unwrap_or(AutoBalance::DEFAULT.cooldown),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_override_the_saved_ones_and_are_off_by_default() {
        let none = Balancing::default();
        let saved = Balancing { auto_balance: Some(true), balance_threshold: Some(150), ..none };
        assert_eq!(none.auto(), None);
        let expected = AutoBalance { threshold: 1.5, ..AutoBalance::DEFAULT };
        assert_eq!(none.or(saved).auto(), Some(expected));
        assert_eq!(Balancing { auto_balance: Some(false), ..none }.or(saved).auto(), None);
    }
}
