//! Pure. Maps the format of a ring document to a cluster version and a mode, and back.
//!
//! Releases up to 0.3.0 ignore unknown fields, so each mode has a format of its own in their
//! versions. From format 15 on, the format is the version, and `restoring` is a field.

use super::{DocumentError, RingDocument};
use crate::{ClusterVersion, Feature};

/// The newest format that this release reads.
pub const NEWEST_FORMAT: u32 = ClusterVersion::NEWEST.number();

/// What a cluster is doing, as far as that affects the format of its ring document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It serves clients, and ignores hash tags.
    Untagged,
    /// It moves keys to the slots of their hash tags.
    Migrating,
    /// It serves no clients until it has been restored from a backup.
    Restoring,
    /// It serves clients.
    Serving,
}

/// The formats that are not the number of a version. No row is ever added.
const MODE_FORMATS: [(u32, ClusterVersion, Mode); 8] = [
    (1, ClusterVersion::V0_1, Mode::Untagged),
    (3, ClusterVersion::V0_1, Mode::Migrating),
    (4, ClusterVersion::V0_1, Mode::Restoring),
    (6, ClusterVersion::V0_2, Mode::Restoring),
    (8, ClusterVersion::from_number(7), Mode::Restoring),
    (10, ClusterVersion::from_number(9), Mode::Restoring),
    (12, ClusterVersion::from_number(11), Mode::Restoring),
    (14, ClusterVersion::V0_3, Mode::Restoring),
];

impl Mode {
    /// The format of a document in this mode. Without hash tags, `version` is ignored, because only
    /// the first version can lack them.
    #[must_use]
    pub fn format(self, version: ClusterVersion) -> u32 {
        let version = if self.has_hash_tags() { version } else { ClusterVersion::V0_1 };
        let row = MODE_FORMATS.iter().find(|(_, of, mode)| (*of, *mode) == (version, self));
        row.map_or(version.number(), |(format, ..)| *format)
    }

    /// Whether every key is placed by its hash tag.
    #[must_use]
    pub const fn has_hash_tags(self) -> bool {
        matches!(self, Self::Restoring | Self::Serving)
    }
}

impl RingDocument {
    /// The cluster version.
    #[must_use]
    pub fn version(&self) -> ClusterVersion {
        self.decode_format().0
    }

    /// What the cluster is doing.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.decode_format().1
    }

    /// Whether the cluster version allows the feature.
    #[must_use]
    pub fn allows(&self, feature: Feature) -> bool {
        self.version().allows(feature)
    }

    /// Whether databases can refuse CLUSTER (ADR 50). If release 0.3.0 could ever run the cluster,
    /// they cannot, because applications may have named their keys after its answers.
    #[must_use]
    pub fn has_standalone_databases(&self) -> bool {
        self.initial_version >= Some(ClusterVersion::V0_4)
    }

    /// Whether `json-documents` is on until someone changes it (ADR 67). The applications of an
    /// older cluster may depend on the absence of the JSON commands.
    #[must_use]
    pub fn has_documents_by_default(&self) -> bool {
        self.initial_version >= Some(ClusterVersion::V0_5)
    }

    /// Whether the cluster may hold only part of the backup that it was created from.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.mode() == Mode::Restoring
    }

    /// Returns the next document, which records that the restore has finished. Returns the document
    /// unchanged unless it [is restoring](Self::is_restoring).
    pub fn restored(&self) -> Result<Self, DocumentError> {
        if !self.is_restoring() {
            return Ok(self.clone());
        }
        self.next_with(|next| {
            next.encode_format(self.version(), Mode::Serving);
            Ok(())
        })
    }

    /// Returns the next document, with this version. Returns the document unchanged if its version
    /// is not lower, or if it lacks hash tags.
    pub fn upgraded_to(&self, version: ClusterVersion) -> Result<Self, DocumentError> {
        if version <= self.version() || !self.mode().has_hash_tags() {
            return Ok(self.clone());
        }
        self.next_with(|next| {
            next.encode_format(version, self.mode());
            Ok(())
        })
    }

    pub(super) fn encode_format(&mut self, version: ClusterVersion, mode: Mode) {
        self.format = mode.format(version);
        self.restoring = mode == Mode::Restoring && version >= ClusterVersion::V0_4;
    }

    fn decode_format(&self) -> (ClusterVersion, Mode) {
        match MODE_FORMATS.iter().find(|(format, ..)| *format == self.format) {
            Some((_, version, mode)) => (*version, *mode),
            None if self.restoring => (ClusterVersion::from_number(self.format), Mode::Restoring),
            None => (ClusterVersion::from_number(self.format), Mode::Serving),
        }
    }
}

pub(super) fn check(format: u32) -> Result<(), DocumentError> {
    match format {
        1..=NEWEST_FORMAT => Ok(()),
        _ => Err(DocumentError::UnknownFormat(format)),
    }
}
