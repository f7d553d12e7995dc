//! Pure. Generates the commands on collections. The data types take turns, and in each turn their
//! values grow far past the size of a page and shrink again.

use super::arguments::ArgGenerator;
use super::compare::Difference;
use super::generate::{MAX_PIPELINE, ends_pipeline};
use super::stream::{Args, Request, Step};
use super::{hashes, lists, sets, sort};
use crate::resp::Reply;

/// The number of pipelines in a phase.
const PHASE_STEPS: usize = 12;
/// The number of keys of each family.
pub(super) const KEYS: u32 = 3;

/// Each family with its name and the prefix of its keys.
pub(super) const FAMILIES: &[(&str, &str, Family)] = &[
    ("list", "l", lists::FAMILY),
    ("set", "s", sets::FAMILY),
    ("hash", "h", hashes::FAMILY),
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
    (2, "GET|STRLEN $key"),
    (1, "SET {t}string 1"),
];

/// The commands of one data type.
#[derive(Clone, Copy)]
pub(super) struct Family {
    /// Generates a few commands, which are sent in order.
    pub(super) generate: fn(&mut ArgGenerator, Phase) -> Vec<Args>,
    /// Tells why two different replies are both right, if they are.
    pub(super) compare: fn(&Request, &Reply, &Reply) -> Option<Difference>,
}

/// A part of a family's turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Small,
    Growing,
    Shrinking,
}

/// A command's relative weight in each [`Phase`], and its template for [`ArgGenerator::expand`].
/// A template may have several lines.
pub(super) type Template = ([u32; 3], &'static str);

/// Expands one of the templates. A command whose only key is `$key` is sometimes mutated.
pub(super) fn from_templates(
    random: &mut ArgGenerator,
    phase: Phase,
    templates: &[Template],
    fill: impl Fn(&mut ArgGenerator, &str) -> Args,
) -> Vec<Args> {
    let choices: Vec<_> =
        templates.iter().map(|(weights, template)| (weights[phase as usize], *template)).collect();
    let template = *random.weighted(&choices);
    let mut commands: Vec<_> = template.lines().map(|line| random.expand(line, &fill)).collect();
    let keys = template.split(' ').filter(|word| word.contains("key"));
    if let [args] = commands.as_mut_slice()
        && keys.eq(["$key"])
        && random.once_in(10)
    {
        random.mutate(args);
    }
    commands
}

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
        let random = ArgGenerator::new(seed);
        (!families.is_empty()).then_some(Self { random, families, n_steps: 0 })
    }

    /// Generates the next step.
    pub(super) fn step(&mut self) -> Step {
        let phases = [Phase::Small, Phase::Growing, Phase::Shrinking];
        let (random, n_phases) = (&mut self.random, self.n_steps / PHASE_STEPS);
        let (prefix, family) = self.families[n_phases / phases.len() % self.families.len()];
        let mut commands = Vec::new();
        if self.n_steps.is_multiple_of(PHASE_STEPS * phases.len()) {
            let keys = (0..KEYS).map(|n| format!("{{t}}{prefix}{n}").into_bytes());
            commands.push([b"DEL".to_vec()].into_iter().chain(keys).collect());
        }
        self.n_steps += 1;
        for _ in 0..MAX_PIPELINE {
            if random.once_in(15) {
                let template = *random.weighted(&GENERIC);
                commands.push(random.expand(template, |random, _| vec![random.key_of(prefix)]));
            } else {
                commands.extend((family.generate)(random, phases[n_phases % phases.len()]));
            }
            if commands.last().is_some_and(|args| ends_pipeline(args)) {
                break;
            }
        }
        Step::Pipeline(commands.into_iter().map(Request::new).collect())
    }
}
