//! Pure. The header of every coordinator request, which fences off replaced coordinators and late
//! requests: by the time a request arrives, its address may belong to a different volume.

use planted::Bug;
use ring::MAX_EPOCH;

use crate::decisions::Decisions;
use crate::refusal::Refusal;
use crate::{Epoch, Incarnation, MAX_TERM};

/// The header of a request that modifies a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The coordinator's term.
    pub term: u64,
    /// The volume that the request is intended for.
    pub incarnation: Incarnation,
}

impl Decisions {
    /// Validates a request header and records its term. Must precede every modifying request.
    ///
    /// # Errors
    /// Fails if the request is for another volume, or its term is stale or exceeds [`MAX_TERM`].
    pub fn take_head(&mut self, head: Head) -> Result<(), Refusal> {
        let (asked, own) = (head.incarnation, self.server.incarnation);
        if asked != own && !planted::is(Bug::RequestForOtherVolume) {
            return Err(Refusal::OtherIncarnation { asked, own });
        }
        if head.term > MAX_TERM {
            return Err(Refusal::ImpossibleTerm { asked: head.term });
        }
        if head.term < self.term {
            return Err(Refusal::OldTerm { seen: self.term });
        }
        if head.term > self.term {
            self.term = head.term;
            self.touch();
        }
        Ok(())
    }
}

/// Rejects epochs above [`MAX_EPOCH`], so that incrementing an epoch cannot overflow.
pub(crate) const fn check_possible(epoch: Epoch) -> Result<(), Refusal> {
    if epoch > MAX_EPOCH { Err(Refusal::ImpossibleEpoch { asked: epoch }) } else { Ok(()) }
}
