//! Pure. What the generators of the collection types have in common.

use super::arguments::ArgGenerator;
use super::difference::Difference;
use super::step::{Args, Request};
use crate::resp::Reply;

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
