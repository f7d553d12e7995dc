//! Pure. From what is wished for to the next ring document, and what that would move.

use std::collections::BTreeMap;

use handoff::{Incarnation, Server};
use ring::{
    DOCUMENT_FORMAT, DocumentError, FIRST_FORMAT, HashTags, Move, NEWEST_FORMAT, Ring, RingDocument,
};
use shard_api::{Count, NodeState};

use crate::action::Plan;
use crate::config::CoordinatorConfig;
use crate::status::ClusterState;
use crate::view::{Observed, View, gone_back};
use crate::wish::Wish;

/// How much free space a receiver must have over the bytes that it is to receive, in percent.
const FREE_SPACE_PERCENT: u64 = 120;

/// The document to commit next, if there is one: that of the plan, or else that of the wish. An
/// accepted loss comes with either: its volume can record nothing any more.
///
/// # Errors
/// What the change waits for.
pub fn next_document(
    document: &RingDocument,
    plan: &Plan,
    wish: &Wish,
    observed: &Observed,
) -> Result<Option<RingDocument>, Vec<String>> {
    match &plan.commit {
        Some(next) => with_accepted_losses(next, wish, observed)
            .map(Some)
            .map_err(|error| vec![error.to_string()]),
        None if plan.state == ClusterState::Bootstrapping => Ok(None),
        None => wished_document(document, wish, observed),
    }
}

/// The document that the wish makes of the committed one, if it makes another; else what the
/// change waits for.
pub(crate) fn wished_document(
    document: &RingDocument,
    wish: &Wish,
    observed: &Observed,
) -> Result<Option<RingDocument>, Vec<String>> {
    let failed = |error: DocumentError| vec![error.to_string()];
    let next = with_accepted_losses(document, wish, observed).map_err(failed)?;
    if document.hash_tags().moving().is_some() {
        // Other servers come once the keys that are on their way have arrived.
        return Ok((next != *document).then_some(next));
    }
    let joining = wish.members.iter().filter(|name| next.member(name).is_none());
    let absent = joining.filter(|name| !observed.states.contains_key(*name));
    let waiting: Vec<String> = absent
        .map(|name| match observed.silent.get(name) {
            Some(why) => format!("{name} is to join and does not answer yet: {why}"),
            None => format!("{name} is to join and is not running yet"),
        })
        .collect();
    if !waiting.is_empty() {
        return Err(waiting);
    }
    let next = with_members(next, &wish.members, observed).map_err(failed)?;
    if next != *document || !wish.hash_tags || document.hash_tags() != HashTags::Off {
        return Ok((next != *document).then_some(next));
    }
    let old = observed.states.values().filter(|state| state.ring_format < NEWEST_FORMAT);
    let old: Vec<String> = old
        .map(|state| format!("{} runs a release without hash tags: upgrade it", state.server.name))
        .collect();
    if old.is_empty() { document.with_hash_tags().map(Some).map_err(failed) } else { Err(old) }
}

/// The document with exactly these members. Servers that do not exist yet get an incarnation made
/// up.
pub(crate) fn with_members(
    mut next: RingDocument,
    members: &[String],
    observed: &Observed,
) -> Result<RingDocument, DocumentError> {
    let joining = members.iter().filter(|name| next.member(name).is_none());
    let joiners: Vec<(&String, String)> = joining
        .map(|name| {
            let incarnation = observed.states.get(name).map(|state| state.server.incarnation);
            (name, incarnation.unwrap_or(Incarnation(0)).to_string())
        })
        .collect();
    if !joiners.is_empty() {
        let joiners = joiners.iter().map(|(name, incarnation)| (&***name, &**incarnation));
        next = next.with_members_added(joiners)?;
    }
    let leavers = next.members.iter().filter(|one| !members.contains(&one.name));
    for leaver in leavers.map(|one| one.name.clone()).collect::<Vec<_>>() {
        next = next.with_member_removed(&leaver)?;
    }
    Ok(next)
}

/// The document with every accepted loss declared; a new volume that answers in the place of a
/// lost one becomes the member.
fn with_accepted_losses(
    document: &RingDocument,
    wish: &Wish,
    observed: &Observed,
) -> Result<RingDocument, DocumentError> {
    let mut next = document.clone();
    for server in &wish.accepted {
        if server.is_dead_in(&next) {
            continue;
        }
        let replacement = observed.states.get(&server.name);
        let replacement = replacement.filter(|state| state.server != *server);
        let replacement = replacement.map(|state| state.server.incarnation.to_string());
        let lost = server.incarnation.to_string();
        next = next.with_dead(&server.name, &lost, replacement.as_deref())?;
    }
    Ok(next)
}

/// What has to move from what the nodes own now to the ring of this document, by pairs.
///
/// # Errors
/// It describes no ring.
pub(crate) fn moves_to(
    next: &RingDocument,
    observed: &Observed,
) -> Result<Vec<Move>, DocumentError> {
    let ring = Ring::from_document(next)?;
    Ok(ring::diff(&View::new(next, observed).ownership(), &ring.assignment()))
}

/// Why the receivers that lack the space for what would come refuse it.
pub(crate) fn receivers_without_space(
    counted: &[(Move, Count)],
    observed: &Observed,
) -> Vec<String> {
    let mut incoming: BTreeMap<&str, u64> = BTreeMap::new();
    for (one, count) in counted {
        *incoming.entry(&one.target).or_default() += count.bytes;
    }
    incoming
        .into_iter()
        .filter_map(|(target, bytes)| {
            let state = observed.states.get(target)?;
            // Nobody takes even the word that there is nothing where not a byte is free.
            let needed = (bytes / 100 * FREE_SPACE_PERCENT).max(1);
            (needed > state.disk_free_bytes).then(|| {
                format!(
                    "{target} would receive {bytes} bytes and has {} bytes free above its \
                     reserve: it needs {needed}; give it a larger volume or free space on its disk",
                    state.disk_free_bytes
                )
            })
        })
        .collect()
}

/// The first ring document, once every first member answers; else what is waited for.
pub(crate) fn first_document(
    config: &CoordinatorConfig,
    members: &[String],
    observed: &Observed,
) -> Result<RingDocument, Vec<String>> {
    let mut found: Vec<(&str, String)> = Vec::new();
    let mut waiting = Vec::new();
    for name in members {
        match observed.states.get(name) {
            Some(state) => found.push((name, state.server.incarnation.to_string())),
            None => waiting.push(format!("waiting for {name} to answer, to make the first ring")),
        }
    }
    if !waiting.is_empty() {
        return Err(waiting);
    }
    let members = found.iter().map(|(name, incarnation)| (*name, &**incarnation));
    let formats = observed.states.values().map(|state| state.ring_format);
    let wanted = if config.hash_tags { DOCUMENT_FORMAT } else { FIRST_FORMAT };
    let format = formats.min().unwrap_or(wanted).min(wanted);
    let (cluster, placement) = (config.cluster.to_string(), config.placement);
    RingDocument::bootstrap_in(format, &cluster, placement, config.virtual_nodes, members)
        .map_err(|error| vec![error.to_string()])
}

/// Of the documents that servers have recorded, the latest that may have been committed: all of
/// its members that answer have recorded it, or a later one.
pub(crate) fn latest_committable(
    recorded: Vec<RingDocument>,
    observed: &Observed,
) -> Option<RingDocument> {
    let may_be = |document: &RingDocument| {
        observed
            .states
            .values()
            .all(|state| state.ring_epoch >= document.epoch || !state.server.is_member_of(document))
    };
    let bootstrapped = |one: &RingDocument| one.phase == ring::Phase::Bootstrapped;
    let committable = recorded.into_iter().filter(|one| !bootstrapped(one) || may_be(one));
    committable.max_by_key(|document| (document.epoch, document.term))
}

/// Whether the node has been in a ring before.
pub(crate) fn has_a_past(state: &NodeState) -> bool {
    state.granted || state.ring_epoch > 0 || !state.owned.is_empty()
}

/// A document as a coordinator of this term proposes it, above every epoch on record, and who must
/// record it before it is committed.
///
/// # Errors
/// The volumes that cannot record it: nobody records what is known to stay uncommitted.
pub fn propose(
    committed: Option<&RingDocument>,
    next: RingDocument,
    term: u64,
    observed: &Observed,
) -> Result<(RingDocument, Vec<Server>), Vec<String>> {
    let recorded = observed.states.values().map(|state| state.ring_epoch).max().unwrap_or(0);
    let before = committed.map_or(0, |document| document.epoch);
    let next = RingDocument { epoch: recorded.max(before).saturating_add(1), term, ..next };
    let recorders = must_record(committed, &next);
    let problems = recorders.iter().filter_map(|one| cannot_record(committed, one, observed));
    let problems: Vec<String> = problems.collect();
    if problems.is_empty() { Ok((next, recorders)) } else { Err(problems) }
}

/// Members of either document that are not dead.
fn must_record(current: Option<&RingDocument>, next: &RingDocument) -> Vec<Server> {
    let before = current.iter().flat_map(|document| &document.members);
    let listed = next.members.iter().chain(before).filter_map(Server::of);
    let mut servers: Vec<Server> = listed.filter(|server| !server.is_dead_in(next)).collect();
    servers.sort_unstable();
    servers.dedup();
    servers
}

/// Why this volume cannot record the next ring, if it cannot.
fn cannot_record(
    committed: Option<&RingDocument>,
    server: &Server,
    observed: &Observed,
) -> Option<String> {
    let name = &server.name;
    let Some(state) = observed.states.get(name) else {
        return Some(format!("{name} must record the next ring and does not answer"));
    };
    if state.server != *server {
        return Some(format!(
            "{name} must record the next ring and has another volume: bring back its volume, or \
             accept the loss of {}",
            server.incarnation
        ));
    }
    gone_back(committed?, state)
}
