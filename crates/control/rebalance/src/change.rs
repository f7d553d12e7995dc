//! Pure. Derives the next ring document from the desired state, and the moves that it requires.

use std::collections::BTreeMap;

use handoff::{Incarnation, Shard};
use ring::{ClusterVersion, DocumentError, Mode, Move, Ring, RingDocument};
use shard_api::{Count, ShardState};

use crate::action::Plan;
use crate::balance::Measurement;
use crate::cache_merge;
use crate::config::CoordinatorConfig;
use crate::desired::DesiredState;
use crate::space::{Obstacles, Space};
use crate::status::ClusterState;
use crate::view::{Observed, View, assignment_of, rollback_error};

/// Returns the next document to commit, if any. The plan's document takes precedence over one
/// derived from the desired state. Accepted losses are marked dead in either, or the commit would
/// wait forever for the lost volume to record the document.
///
/// # Errors
/// Returns the reasons why the change must wait.
pub fn next_document(
    document: &RingDocument,
    plan: &Plan,
    desired: &DesiredState,
    observed: &Observed,
) -> Result<Option<RingDocument>, Vec<String>> {
    match &plan.commit {
        Some(next) => with_accepted_losses(next, desired, observed)
            .map(Some)
            .map_err(|error| vec![error.to_string()]),
        None if plan.state == ClusterState::Bootstrapping => Ok(None),
        None => desired_document(document, desired, observed),
    }
}

/// Applies the desired state to the committed document. Returns `None` if nothing changes, or an
/// error with the reasons why the change must wait.
pub(crate) fn desired_document(
    document: &RingDocument,
    desired: &DesiredState,
    observed: &Observed,
) -> Result<Option<RingDocument>, Vec<String>> {
    let to_reasons = |error: DocumentError| vec![error.to_string()];
    let next = with_accepted_losses(document, desired, observed).map_err(to_reasons)?;
    if next.is_restoring() && desired.is_restored {
        return next.restored().map(Some).map_err(to_reasons);
    }
    if let Some(version) = next_version(&next, desired, observed) {
        return next.upgraded_to(version).map(Some).map_err(to_reasons);
    }
    if next.mode() == Mode::Untagged
        && may_upgrade_to(ClusterVersion::BASELINE, &next, desired, observed)
    {
        return next.with_hash_tags().map(Some).map_err(to_reasons);
    }
    if next.mode() == Mode::Migrating || !document.closed_databases.is_empty() {
        // Membership changes wait while keys are unavailable, as they would prolong that.
        return Ok((next != *document).then_some(next));
    }
    let joining = desired.members.iter().filter(|name| next.member(name).is_none());
    let absent = joining.filter(|name| !observed.states.contains_key(*name));
    let waiting: Vec<String> = absent
        .map(|name| match observed.unreachable.get(name) {
            Some(reason) => format!("{name} cannot join until it is reachable: {reason}"),
            None => format!("waiting for {name} to start so that it can join"),
        })
        .collect();
    if !waiting.is_empty() {
        return Err(waiting);
    }
    let next = with_members(next, &desired.members, observed).map_err(to_reasons)?;
    Ok((next != *document).then_some(next))
}

/// Returns the next cluster version, if it is due. A restore needs the baseline, but no more.
fn next_version(
    document: &RingDocument,
    desired: &DesiredState,
    observed: &Observed,
) -> Option<ClusterVersion> {
    let next = document.version().next()?;
    let is_ready = document.mode() == Mode::Serving
        || document.is_restoring() && next == ClusterVersion::BASELINE;
    (is_ready && may_upgrade_to(next, document, desired, observed)).then_some(next)
}

/// Whether the version is desired, and every shard supports it.
fn may_upgrade_to(
    version: ClusterVersion,
    document: &RingDocument,
    desired: &DesiredState,
    observed: &Observed,
) -> bool {
    version <= desired.max_version
        && observed.versions().is_some_and(|versions| version <= versions.supported)
        && document.listed().all(|member| observed.states.contains_key(&member.name))
}

/// Returns the document with exactly these members. Shards that do not exist yet get a placeholder
/// incarnation.
pub(crate) fn with_members(
    mut next: RingDocument,
    members: &[String],
    observed: &Observed,
) -> Result<RingDocument, DocumentError> {
    let joining = members.iter().filter(|name| next.member(name).is_none());
    let joiners: Vec<(&String, String)> = joining
        .map(|name| {
            let incarnation = observed.states.get(name).map(|state| state.shard.incarnation);
            (name, incarnation.unwrap_or(Incarnation(0)).to_string())
        })
        .collect();
    if !joiners.is_empty() {
        let joiners = joiners.iter().map(|(name, incarnation)| (&***name, &**incarnation));
        next = next.with_members_added(joiners)?;
    }
    // The last to leave is the first to rejoin, so the newest shards leave first.
    let leavers = next.members.iter().rev().filter(|one| !members.contains(&one.name));
    for leaver in leavers.map(|one| one.name.clone()).collect::<Vec<_>>() {
        next = next.with_member_removed(&leaver)?;
    }
    Ok(next)
}

/// Marks every accepted loss as dead in the document. If a new volume is running under the lost
/// shard's name, it becomes the member.
fn with_accepted_losses(
    document: &RingDocument,
    desired: &DesiredState,
    observed: &Observed,
) -> Result<RingDocument, DocumentError> {
    let mut next = document.clone();
    for shard in &desired.accepted_losses {
        if shard.is_dead_in(&next) {
            continue;
        }
        let replacement = observed.states.get(&shard.name);
        let replacement = replacement.filter(|state| state.shard != *shard);
        let replacement = replacement.map(|state| state.shard.incarnation.to_string());
        let lost = shard.incarnation.to_string();
        next = next.with_dead(&shard.name, &lost, replacement.as_deref())?;
    }
    Ok(next)
}

/// Returns the moves from the current ownership to the ring in `next`, one per source and target.
/// Fails if `next` does not describe a valid ring.
pub(crate) fn moves_to(
    next: &RingDocument,
    observed: &Observed,
) -> Result<Vec<Move>, DocumentError> {
    let ring = Ring::from_document(next)?;
    Ok(ring::diff(&View::new(next, observed).ownership(), &ring.assignment()))
}

/// Checks that the volumes have the space for the moves to `next`. With `needs_headroom`, none may
/// end up almost full either, unless it holds caches, which fill any volume.
pub(crate) fn check_space(
    next: &RingDocument,
    observed: &Observed,
    counted: &[(Move, Count)],
    measured: Option<&Measurement>,
    space: &Space,
    needs_headroom: bool,
) -> Obstacles {
    let moves = counted.iter().map(|(one, _)| one);
    let known = measured.filter(|_| !counted.is_empty() && space.is_measured);
    if known.is_some_and(|measured| cache_merge::fits(next, observed, moves, measured, space)) {
        return Obstacles::default();
    }
    let mut incoming: BTreeMap<String, u64> = BTreeMap::new();
    for (one, count) in counted {
        let stored = measured.map_or(count.bytes, |sizes| sizes.stored_bytes_of(one, count.bytes));
        let sum = incoming.entry(one.target.clone()).or_default();
        *sum = sum.saturating_add(stored);
    }
    let sizes = || match measured {
        Some(measured) => measured.sizes(&assignment_of(Some(next))),
        None => {
            let mean = space.account.mean_size(next.members.len());
            next.members.iter().map(|member| (member.name.clone(), mean)).collect()
        }
    };
    let mut shortages = space.shortages(&incoming);
    if measured.is_some() && shortages.is_empty() && !next.leaving.is_empty() {
        shortages = space.final_shortages(sizes());
    }
    let almost_full = needs_headroom.then(|| space.almost_full(next.members.len(), sizes()));
    let almost_full = almost_full.flatten();
    Obstacles { shortages, almost_full }
}

/// Creates the first ring document. Until all initial members respond, returns the reasons to wait.
pub(crate) fn first_document(
    config: &CoordinatorConfig,
    members: &[String],
    observed: &Observed,
) -> Result<RingDocument, Vec<String>> {
    let mut found: Vec<(&str, String)> = Vec::new();
    let mut waiting = Vec::new();
    for name in members {
        match observed.states.get(name) {
            Some(state) => found.push((name, state.shard.incarnation.to_string())),
            None => waiting.push(format!("waiting for {name} before creating the ring")),
        }
    }
    if !waiting.is_empty() {
        return Err(waiting);
    }
    let members = found.iter().map(|(name, incarnation)| (*name, &**incarnation));
    let mode = if config.restoring { Mode::Restoring } else { Mode::Serving };
    let supported = observed.versions().map(|versions| versions.supported).unwrap_or_default();
    let version = config.initial_version.min(supported);
    let mut document = RingDocument::bootstrap_at(
        version,
        mode,
        &config.cluster_id.to_string(),
        config.placement,
        config.virtual_nodes,
        members,
    )
    .map_err(|error| vec![error.to_string()])?;
    document.initial_version = Some(version).filter(|version| *version >= ClusterVersion::V0_4);
    if version >= ClusterVersion::V0_2 {
        document.colocated_databases = config.colocated.unwrap_or_default();
    }
    Ok(document)
}

/// Returns the latest recorded document that may have been committed. After bootstrap, a document
/// qualifies only if each of its reachable members has recorded it or a later one.
pub(crate) fn latest_committable(
    recorded: Vec<RingDocument>,
    observed: &Observed,
) -> Option<RingDocument> {
    let may_be_committed = |document: &RingDocument| {
        observed
            .states
            .values()
            .all(|state| state.ring_epoch >= document.epoch || !state.shard.is_member_of(document))
    };
    let bootstrapped = |one: &RingDocument| one.phase == ring::Phase::Bootstrapped;
    let committable =
        recorded.into_iter().filter(|one| !bootstrapped(one) || may_be_committed(one));
    committable.max_by_key(|document| (document.epoch, document.term))
}

pub(crate) fn has_ring_history(state: &ShardState) -> bool {
    state.granted || state.ring_epoch > 0 || !state.owned.is_empty()
}

/// Stamps `next` with `term` and an epoch above all recorded ones. Returns the document and the
/// shards that must record it before it is committed.
///
/// # Errors
/// Returns a message for each shard that cannot record it. The document could not be committed in
/// that case, so no shard should record it.
pub fn propose(
    committed: Option<&RingDocument>,
    next: RingDocument,
    term: u64,
    observed: &Observed,
) -> Result<(RingDocument, Vec<Shard>), Vec<String>> {
    let recorded_epoch = observed.states.values().map(|state| state.ring_epoch).max().unwrap_or(0);
    let committed_epoch = committed.map_or(0, |document| document.epoch);
    let next =
        RingDocument { epoch: recorded_epoch.max(committed_epoch).saturating_add(1), term, ..next };
    let required_shards = shards_that_must_record(committed, &next);
    let errors =
        required_shards.iter().filter_map(|one| cannot_record(committed, &next, one, observed));
    let errors: Vec<String> = errors.collect();
    if errors.is_empty() { Ok((next, required_shards)) } else { Err(errors) }
}

/// Returns the members of either document that are not marked dead.
fn shards_that_must_record(current: Option<&RingDocument>, next: &RingDocument) -> Vec<Shard> {
    let before = current.iter().flat_map(|document| &document.members);
    let listed = next.members.iter().chain(before).filter_map(Shard::of);
    let mut shards: Vec<Shard> = listed.filter(|shard| !shard.is_dead_in(next)).collect();
    shards.sort_unstable();
    shards.dedup();
    shards
}

/// Returns the reason why this shard cannot record the next ring document, if there is one.
fn cannot_record(
    committed: Option<&RingDocument>,
    next: &RingDocument,
    shard: &Shard,
    observed: &Observed,
) -> Option<String> {
    let name = &shard.name;
    let Some(state) = observed.states.get(name) else {
        return Some(format!("the ring cannot change while {name} is unreachable"));
    };
    if state.shard != *shard {
        return Some(format!(
            "the ring cannot change because {name} is running on a different volume; restore its \
             original volume, or accept the loss of volume {}",
            shard.incarnation
        ));
    }
    if state.ring_format < next.format {
        return Some(format!(
            "the ring cannot change because {name} runs a version that cannot read ring format {}; \
             upgrade it",
            next.format
        ));
    }
    rollback_error(committed?, state)
}
