//! Pure. Generates the commands on collections. The data types take turns, and in each turn their
//! values grow far past the size of a page and shrink again.

use super::arguments::{ArgGenerator, FAMILY_KEYS};
use super::family::{Family, Phase};
use super::generate::{MAX_PIPELINE, ends_pipeline};
use super::step::{Form, Request, Step};
use super::{geo, hashes, hyperloglogs, lists, sets, sort, sorted_sets, streams};

/// The number of pipelines in a phase. Every family gets a turn within 10,000 commands.
const PHASE_STEPS: usize = 9;

/// Each family with its name and the prefix of its keys.
pub(super) const FAMILIES: &[(&str, &str, Family)] = &[
    ("list", "l", lists::FAMILY),
    ("set", "s", sets::FAMILY),
    ("hash", "h", hashes::FAMILY),
    ("zset", "z", sorted_sets::FAMILY),
    ("geo", "g", geo::FAMILY),
    ("stream", "x", streams::FAMILY),
    ("hyperloglog", "p", hyperloglogs::FAMILY),
    ("sort", "o", sort::FAMILY),
];

/// Commands that apply to every type.
const GENERIC: [(u32, &str); 12] = [
    (6, "HELLO 2|3"),
    (4, "TYPE $key"),
    (3, "EXISTS $key $key"),
    (4, "TTL $key"),
    (4, "EXPIRE $key 100000"),
    (1, "PERSIST $key"),
    (1, "RENAME $key $key"),
    (1, "RENAMENX $key $key"),
    (2, "COPY $key $key REPLACE|"),
    (1, "DEL|UNLINK $key"),
    (2, "GETRANGE $key 0 3"),
    (1, "SET string 1"),
];

/// An endless generator of steps.
pub(super) struct Steps {
    random: ArgGenerator,
    families: Vec<(&'static str, Family)>,
    n_steps: usize,
}

impl Steps {
    /// Generates commands of the family named `only`, or of all. `None` if there is no such family.
    pub(super) fn new(seed: u64, only: Option<&str>) -> Option<Self> {
        let chosen = FAMILIES.iter().filter(|(name, ..)| only.is_none_or(|only| only == *name));
        let families: Vec<_> = chosen.map(|(_, prefix, family)| (*prefix, *family)).collect();
        (!families.is_empty()).then(|| Self::of(seed, families))
    }

    /// Generates commands of at least one family, each given with the prefix of its keys.
    pub(super) fn of(seed: u64, families: Vec<(&'static str, Family)>) -> Self {
        Self { random: ArgGenerator::new(seed), families, n_steps: 0 }
    }

    /// Generates the next step.
    pub(super) fn step(&mut self) -> Step {
        let phases = [Phase::Small, Phase::Growing, Phase::Shrinking];
        let (random, n_phases) = (&mut self.random, self.n_steps / PHASE_STEPS);
        let (prefix, family) = self.families[n_phases / phases.len() % self.families.len()];
        let mut requests = Vec::new();
        if self.n_steps.is_multiple_of(PHASE_STEPS * phases.len()) {
            let keys = (0..FAMILY_KEYS).map(|n| format!("{prefix}{n}").into_bytes());
            requests.push(Request::new([b"DEL".to_vec()].into_iter().chain(keys).collect()));
        }
        self.n_steps += 1;
        for _ in 0..MAX_PIPELINE {
            let commands = if random.once_in(15) {
                let template = *random.weighted(&GENERIC);
                vec![random.expand(template, |random, _| vec![random.key_of(prefix)])]
            } else {
                (family.generate)(random, phases[n_phases % phases.len()])
            };
            let can_be_queued =
                commands.iter().all(|args| args[0] != b"MULTI" && args[0] != b"HELLO");
            let form =
                if can_be_queued && random.once_in(3) { Form::Transaction } else { Form::Array };
            requests.extend(commands.into_iter().map(|args| Request { args, form }));
            if requests.last().is_some_and(|request| ends_pipeline(&request.args)) {
                break;
            }
        }
        Step::Pipeline(requests)
    }
}
