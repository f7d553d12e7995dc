//! Pure. Simulates the messages between the source and the target of a handoff.

use handoff::{
    Decisions, HandoffId, HandoffTerms, Side, SourceEvent, SourceEventData, SourceState,
    TargetEvent, TargetEventData, TargetState,
};

use super::World;

impl World {
    pub(crate) fn cancel(&mut self, name: &str, id: HandoffId) {
        let Some(shard) = self.shard_up(name) else { return };
        let Some(handoff) = shard.handoffs().get(&id).cloned() else { return };
        if shard.check_cancel(id).is_err() {
            return;
        }
        match handoff.side {
            Side::Target(_) => {
                let data = TargetEventData::default();
                shard.target_event(id, &handoff.terms(), TargetEvent::Cancel, &data).unwrap();
            }
            Side::Source(state) => {
                let data = SourceEventData::default();
                shard.source_event(id, SourceEvent::Cancel, &data).unwrap();
                if state == SourceState::Frozen {
                    self.exchange(name, id, true);
                }
            }
        }
    }

    /// Advances each open handoff by one step, with some probability.
    pub(crate) fn progress(&mut self) {
        let open: Vec<(String, HandoffId)> = self
            .shards
            .iter()
            .flat_map(|(name, shard)| {
                let handoffs = shard.handoffs().iter();
                handoffs
                    .filter(|(_, one)| !one.side.is_finished() && one.source_state().is_some())
                    .map(|(id, _)| (name.clone(), *id))
            })
            .collect();
        for (source, id) in open {
            if self.random_below(6) == 0 {
                self.exchange(&source, id, false);
            }
        }
        for shard in self.shards.values_mut() {
            for id in shard.handoffs_with_dead_peer() {
                notify_peer_is_dead(shard, id);
            }
            for trim in shard.trims().to_vec() {
                shard.record_trimmed(trim.id, trim.kind, &trim.ranges);
            }
        }
    }

    /// Exchanges one request and response between a handoff's source and target.
    fn exchange(&mut self, source: &str, id: HandoffId, decide_now: bool) {
        let Some(handoff) = self.shards[source].handoffs().get(&id).cloned() else { return };
        let (Some(state), peer) = (handoff.source_state(), &handoff.peer) else { return };
        let shard = self.shards[source].shard().clone();
        if self.down.contains(source)
            || self.down.contains(&peer.name)
            || self.shards[&peer.name].shard() != peer
        {
            return;
        }
        let peer_terms = HandoffTerms { peer: shard, ..handoff.terms() };
        let reached = self.random_below(2) == 0;
        let event = match state {
            SourceState::Copying => TargetEvent::Hello,
            SourceState::Frozen if decide_now && !reached => TargetEvent::DecideNow,
            SourceState::Frozen => TargetEvent::Reached,
            SourceState::Given => TargetEvent::Given,
            SourceState::Dropped => TargetEvent::Dropped,
            SourceState::GivenSettled | SourceState::DroppedSettled => return,
        };
        let target = self.shards.get_mut(&peer.name).unwrap();
        let data = TargetEventData::default();
        let event = match (event, target.handoffs().contains_key(&id)) {
            (TargetEvent::Reached, false) => TargetEvent::Decide,
            (event, _) => event,
        };
        let (response, _) = target.target_event(id, &peer_terms, event, &data).unwrap();
        // The response may be lost.
        if self.random_below(4) == 0 {
            return;
        }
        let event = match (state, response) {
            (SourceState::Given | SourceState::Dropped, _) => SourceEvent::Settled,
            (_, TargetState::Owned | TargetState::OwnedSettled) => SourceEvent::Yes,
            (_, TargetState::Refused) => SourceEvent::No,
            (SourceState::Copying, _) => SourceEvent::CaughtUp,
            _ => SourceEvent::NotYet,
        };
        let shard = self.shards.get_mut(source).unwrap();
        shard.source_event(id, event, &SourceEventData::default()).unwrap();
    }
}

fn notify_peer_is_dead(shard: &mut Decisions, id: HandoffId) {
    let handoff = shard.handoffs()[&id].clone();
    match handoff.side {
        Side::Source(_) => {
            let data = SourceEventData::default();
            shard.source_event(id, SourceEvent::TargetDead, &data).unwrap();
        }
        Side::Target(_) => {
            let data = TargetEventData::default();
            shard.target_event(id, &handoff.terms(), TargetEvent::SourceDead, &data).unwrap();
        }
    }
}
