//! Pure. The header of every coordinator request. Its term fences off replaced coordinators. Its
//! incarnation stops a late request whose address now belongs to a different volume.

use planted::Bug;
use ring::MAX_EPOCH;

use crate::decisions::Decisions;
use crate::error::OwnershipError;
use crate::{Epoch, Incarnation, MAX_TERM};

/// The header of a request that modifies a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHeader {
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
    pub fn accept_header(&mut self, header: RequestHeader) -> Result<(), OwnershipError> {
        let (requested, own) = (header.incarnation, self.shard.incarnation);
        // `planted::is` injects a bug for testing, and is false in production builds.
        if requested != own && !planted::is(Bug::RequestForOtherVolume) {
            return Err(OwnershipError::OtherIncarnation { requested, own });
        }
        if header.term > MAX_TERM {
            return Err(OwnershipError::TermTooHigh { requested: header.term });
        }
        if header.term < self.term {
            return Err(OwnershipError::StaleTerm { seen: self.term });
        }
        if header.term > self.term {
            self.term = header.term;
            self.mark_changed();
        }
        Ok(())
    }
}

/// Rejects epochs above [`MAX_EPOCH`], so that incrementing an epoch cannot overflow.
pub(crate) const fn check_epoch_limit(epoch: Epoch) -> Result<(), OwnershipError> {
    if epoch > MAX_EPOCH { Err(OwnershipError::EpochTooHigh { requested: epoch }) } else { Ok(()) }
}
