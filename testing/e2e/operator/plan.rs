//! Pure. Generates the fault cases from the requests and events observed in a run without faults.

use std::collections::BTreeMap;

use clap::ValueEnum;
use e2e::fault::{Fault, RequestFault};
use e2e::random::Random;

use crate::bench::Observed;
use crate::options::Options;
use crate::workflow::Case;

/// A fault can cause additional requests, so the cases cover this many more requests than the run
/// without faults made.
const EXTRA_REQUESTS: u32 = 2;
/// The resource types on which the operator bases its decisions.
const DECISION_INPUTS: [&str; 5] =
    ["kvclusters", "statefulsets", "pods", "persistentvolumeclaims", "secrets"];
/// A short run tries every Nth watch fault and stale list.
const SHORT_STRIDE: usize = 7;
/// A short run injects the slow faults into every Nth request.
const SHORT_SLOW_STRIDE: u32 = 10;
/// Number of crashes that a short run tries in each replicated workflow.
const SAMPLE: usize = 3;

/// Returns the cases of the selected workflows. In a short run, each request gets a quarter of the
/// request faults, in rotation. Replicated workflows take much longer, so they get only a sample of
/// the crashes.
pub(crate) fn cases(options: &Options, references: &BTreeMap<&'static str, Observed>) -> Vec<Case> {
    let is_exhaustive = options.is_exhaustive();
    let is_tried = |(harm, k, n): &(RequestFault, u32, u32)| {
        is_exhaustive
            || if harm.is_slow() { k % SHORT_SLOW_STRIDE == 1 } else { n.is_multiple_of(4) }
    };
    let (mut cases, mut random) = (Vec::new(), Random::new(options.seed));
    for workflow in options.workflows() {
        let Some(observed) = references.get(workflow.name) else { continue };
        let changes = observed.injector.changes();
        let case = |fault| Case { workflow, fault: Some(fault) };
        let is_sampled = workflow.is_replicated() && !is_exhaustive;
        if is_sampled || options.crashes {
            let both = |k| {
                [RequestFault::CrashBefore, RequestFault::CrashAfter]
                    .map(|it| Fault::Request(it, k))
            };
            let mut crashes: Vec<Fault> = (1..=changes).flat_map(both).collect();
            if is_sampled {
                crashes.sort_by_cached_key(|_| random.next());
                crashes.truncate(SAMPLE);
            }
            cases.extend(crashes.into_iter().map(case));
            continue;
        }
        let harms = (1..=changes + EXTRA_REQUESTS)
            .flat_map(|k| {
                RequestFault::value_variants()
                    .iter()
                    .copied()
                    .zip(k..)
                    .map(move |(harm, n)| (harm, k, n))
            })
            .filter(is_tried)
            .map(|(harm, k, _)| Fault::Request(harm, k));
        let events = DECISION_INPUTS
            .map(|kind| (kind, observed.injector.events().get(kind).copied().unwrap_or(0)));
        let unseen = events
            .into_iter()
            .flat_map(|(kind, n)| (1..=n).map(move |k| (kind, k)))
            .flat_map(|(kind, k)| [Fault::Unseen(kind, k), Fault::Late(kind, k)]);
        let stale = (1..=changes).flat_map(|k| DECISION_INPUTS.map(|kind| Fault::Stale(kind, k)));
        let stride = if is_exhaustive { 1 } else { SHORT_STRIDE };
        let faults = harms.chain(unseen.step_by(stride)).chain(stale.step_by(stride));
        cases.extend(faults.map(case));
    }
    cases
}
