//! Pure. Chosen tokens, which can give any range of slots to any member (ADR 1).

use std::collections::BTreeMap;

use super::{DocumentError, MAX_CHOSEN_TOKENS, RingDocument};
use crate::{ClusterVersion, RangeMap, Ring, SLOTS};

impl RingDocument {
    /// Whether some member's tokens were chosen by measured size and load.
    #[must_use]
    pub fn has_chosen_tokens(&self) -> bool {
        self.members.iter().any(|member| !member.tokens.is_empty())
    }

    /// Returns the next document, whose ring has exactly this assignment.
    ///
    /// # Errors
    /// Fails unless the assignment covers the ring in whole slots, gives every member a range, and
    /// has at most [`MAX_CHOSEN_TOKENS`] ranges.
    pub fn with_assignment(&self, assignment: &RangeMap<String>) -> Result<Self, DocumentError> {
        let mut tokens: BTreeMap<&String, Vec<u32>> = BTreeMap::new();
        for (range, owner) in assignment.iter() {
            tokens.entry(owner).or_default().push((range.last().slot_number() + 1) % SLOTS);
        }
        let next = self.next_with(|next| {
            for member in &mut next.members {
                member.tokens = tokens.remove(&member.name).ok_or(DocumentError::Assignment)?;
                member.salts.clear();
            }
            Ok(())
        })?;
        let is_exact = Ring::from_document(&next)?.assignment() == *assignment;
        if is_exact { Ok(next) } else { Err(DocumentError::Assignment) }
    }

    pub(super) fn check_chosen_tokens(&self) -> Result<(), DocumentError> {
        match self.listed().map(|member| member.tokens.len()).sum() {
            0 => Ok(()),
            _ if self.version() < ClusterVersion::V0_3 => {
                Err(DocumentError::ChosenTokens(self.format))
            }
            count if count > MAX_CHOSEN_TOKENS => Err(DocumentError::TokenCount(count)),
            _ => Ok(()),
        }
    }
}
