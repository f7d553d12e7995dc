//! Pure. Inserts many entries in the order of their keys, so that each page changes once.

use super::{Collection, or_absent};
use crate::{CommandError, Context};

/// Fewer members share too few pages to pay for sorting them.
const MIN_SORTED_MEMBERS: usize = 8;
/// Limits the copies of the members that a command makes in order to sort them.
const MAX_SORTED_BYTES: usize = 2 << 20;

/// Whether the command should add this many of its arguments with [`Collection::insert_sorted`].
pub(crate) fn is_worth_sorting(ctx: &Context<'_>, n_members: usize) -> bool {
    n_members >= MIN_SORTED_MEMBERS && ctx.command.raw().len() <= MAX_SORTED_BYTES
}

impl Collection {
    /// Like [`Self::insert`] for strictly ascending keys. It does not count as [`super::Work`], so
    /// the caller must limit the entries.
    pub(crate) fn insert_sorted<'e>(
        &mut self,
        ctx: &mut Context<'_>,
        entries: impl Iterator<Item = (&'e [u8], &'e [u8])>,
    ) -> Result<(), CommandError> {
        self.replace_sorted(ctx, entries, |_, _| ())
    }

    /// Like [`Self::insert_sorted`], and passes each key that was present to `on_replaced`, with
    /// its previous value.
    pub(crate) fn replace_sorted<'e>(
        &mut self,
        ctx: &mut Context<'_>,
        entries: impl Iterator<Item = (&'e [u8], &'e [u8])>,
        mut on_replaced: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), CommandError> {
        let mut entries = entries.peekable();
        while entries.peek().is_some() {
            self.update(ctx, |tree, pages| {
                or_absent(tree.insert_sorted(pages, &mut entries, &mut on_replaced).map(|()| None))
            })?;
        }
        Ok(())
    }
}
