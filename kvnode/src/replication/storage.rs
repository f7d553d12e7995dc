//! Shell. The store of a server that has several copies: the disk of one of them, and what the
//! server sees of it where this copy leads.
//!
//! Journals are the common log. A directory of one copy becomes the first of several, which has its
//! data; others begin empty, and get theirs from the copy that leads.

mod audit;
mod directory;
mod disk;
mod entries;
mod files;
mod leader;
mod power_cut;
mod read_watch;
mod remembered;
#[cfg(test)]
mod tests;

pub(crate) use audit::Digest;
pub(crate) use directory::{Holds, discard as discard_copy, holds};
pub(crate) use disk::CopyDisk;
pub(crate) use files::CopyFiles;
pub(crate) use leader::{CopiedEngine, Proposal};
