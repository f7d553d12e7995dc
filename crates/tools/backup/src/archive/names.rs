//! Pure. The names of an archive's files, below `<cluster ID>/log/<lineage>`:
//! `points/<day>/<name>.json` and `segments/<hour>/<ID>.zst`.

use std::fmt;

use ring::DatabaseSet;
use serde::{Deserialize, Serialize};

use crate::layout::{BackupId, LOG_DIRECTORY};

const SEGMENT_SUFFIX: &str = ".zst";
/// The lengths of the prefixes of an ID that name its day and its hour.
const DAY_DIGITS: usize = 8;
const HOUR_DIGITS: usize = 11;

/// The directory of one archive within a location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ArchivePath {
    /// The ID of the cluster.
    pub cluster_id: String,
    /// The ID of its lineage.
    pub lineage: String,
}

impl ArchivePath {
    pub(super) fn points(&self) -> String {
        format!("{self}/points")
    }

    pub(super) fn segments(&self) -> String {
        format!("{self}/segments")
    }

    pub(super) fn point(&self, name: &PointName) -> String {
        format!("{}/{}/{name}", self.points(), day_of(name.unix_ms()))
    }

    pub(super) fn segment(&self, id: BackupId) -> String {
        format!("{}/{}/{}", self.segments(), hour_of(id.unix_ms()), segment_name(id))
    }
}

impl fmt::Display for ArchivePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{LOG_DIRECTORY}/{}", self.cluster_id, self.lineage)
    }
}

pub(super) fn is_lineage(name: &str) -> bool {
    name.len() == 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The directory for the points of a Unix time. Such names sort by time.
pub(super) fn day_of(unix_ms: u64) -> String {
    prefix(unix_ms, DAY_DIGITS)
}

/// The same for segments.
pub(super) fn hour_of(unix_ms: u64) -> String {
    prefix(unix_ms, HOUR_DIGITS)
}

fn prefix(unix_ms: u64, n_digits: usize) -> String {
    let id = BackupId::new(unix_ms, 0);
    id.map_or_else(|| "9".repeat(n_digits), |id| id.to_string().chars().take(n_digits).collect())
}

pub(super) fn segment_name(id: BackupId) -> String {
    format!("{id}{SEGMENT_SUFFIX}")
}

pub(super) fn parse_segment_name(name: &str) -> Option<BackupId> {
    name.strip_suffix(SEGMENT_SUFFIX)?.parse().ok()
}

/// What the file name of a point's manifest tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PointName {
    /// The instant of the point, and the run of the archiver.
    pub(super) id: BackupId,
    /// The point that it continues.
    pub(super) previous: Option<BackupId>,
    /// The start of its oldest base, in Unix milliseconds. It needs no older file.
    pub(super) since_ms: u64,
    /// The databases that have been flushed since the previous point, at least in part.
    pub(super) flushed: DatabaseSet,
    /// Whether the time since the previous point cannot be restored.
    pub(super) follows_gap: bool,
}

impl PointName {
    pub(super) fn unix_ms(&self) -> u64 {
        self.id.unix_ms()
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.strip_suffix(".json")?.split('_');
        let name = Self {
            id: fields.next()?.parse().ok()?,
            previous: fields.next()?.parse().ok(),
            since_ms: fields.next()?.parse().ok()?,
            flushed: DatabaseSet::from_bits(u16::from_str_radix(fields.next()?, 16).ok()?),
            follows_gap: fields.next().is_some(),
        };
        let is_ordered = name.previous < Some(name.id) && name.since_ms < name.unix_ms();
        (is_ordered && name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for PointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, previous, since_ms, flushed, follows_gap } = self;
        let previous = previous.map_or_else(|| "first".to_owned(), |id| id.to_string());
        let gap = if *follows_gap { "_gap" } else { "" };
        write!(f, "{id}_{previous}_{since_ms}_{:04x}{gap}.json", flushed.bits())
    }
}
