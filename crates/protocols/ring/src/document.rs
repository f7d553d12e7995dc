//! Pure. The ring document: the list of shards, versioned by epoch, that determines the hash ring.

mod chosen;
mod error;
mod format;
mod member;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::placement::{CANDIDATES, TokenLayout, token};
use crate::{ClusterVersion, DatabaseSet, HashTags, Point, TagMigration};
pub use error::DocumentError;
pub use format::{Mode, NEWEST_FORMAT};
pub use member::{DeadShard, Member};

/// Maximum number of members in a document.
pub const MAX_MEMBERS: usize = 256;
/// Maximum number of tokens per member.
pub const MAX_VIRTUAL_NODES: u16 = 1_000;
/// Maximum number of chosen tokens in a document. They then take 384 KiB.
pub const MAX_CHOSEN_TOKENS: usize = 1 << 16;
/// Maximum length of a member's name, in bytes.
pub const MAX_NAME_BYTES: usize = 253;
/// Maximum epoch and term. Unreachable in practice, and far enough below `u64::MAX` to increment.
pub const MAX_EPOCH: u64 = 1 << 62;
/// Maximum number of dead incarnations in a document.
pub const MAX_DEAD: usize = 100_000;

/// The desired state of the ring. The shards themselves are authoritative for current ownership.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RingDocument {
    /// The JSON format, up to [`NEWEST_FORMAT`]. See [`Self::version`] and [`Self::mode`].
    pub format: u32,
    /// Marks [`Mode::Restoring`] from format 15 on. Use [`Self::is_restoring`] to read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
    /// The version with which the cluster was created, if that was 0.4 or later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_version: Option<ClusterVersion>,
    /// The cluster ID, as 32 hexadecimal digits.
    pub cluster: String,
    /// Increases with each committed change to the document.
    pub epoch: u64,
    /// The term of the coordinator that wrote the document.
    pub term: u64,
    /// Whether the ring is still bootstrapping.
    pub phase: Phase,
    /// How tokens are chosen.
    pub placement: Placement,
    /// Number of tokens per member.
    pub virtual_nodes: u16,
    /// The members, in the order in which they joined.
    pub members: Vec<Member>,
    /// Removed members that are not yet known to have retired, and so may still own ranges.
    #[serde(default)]
    pub leaving: Vec<Member>,
    /// Incarnations that must never serve again. Entries are never removed.
    #[serde(default)]
    pub dead: Vec<DeadShard>,
    /// Progress of the migration to hash tags. Present only in format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag_migration: Option<TagMigration>,
    /// The databases whose keys all lie in one slot.
    #[serde(default, skip_serializing_if = "DatabaseSet::is_empty")]
    pub colocated_databases: DatabaseSet,
    /// The databases whose keys no shard serves, so that they stay empty while they are added to or
    /// removed from `colocated_databases`.
    #[serde(default, skip_serializing_if = "DatabaseSet::is_empty")]
    pub closed_databases: DatabaseSet,
}

/// Whether the ring has finished bootstrapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Members are persisting their initial ranges. The member list is frozen, and no shard serves.
    Bootstrapping,
    /// Every member has persisted the ownership of its initial ranges.
    Bootstrapped,
}

/// How a member's tokens are chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Placement {
    /// Token i is MD5("{name}-{i}").
    Classic,
    /// Token i is the best of 8 salted candidates, MD5("{name}-{i}~{salt}").
    #[default]
    Balanced,
}

impl RingDocument {
    /// Creates a cluster's first document, at epoch 1 and in phase [`Phase::Bootstrapping`].
    /// `members` yields (name, incarnation) pairs in join order.
    pub fn bootstrap<'a>(
        cluster: &str,
        placement: Placement,
        virtual_nodes: u16,
        members: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, DocumentError> {
        let version = ClusterVersion::NEWEST;
        Self::bootstrap_at(version, Mode::Serving, cluster, placement, virtual_nodes, members)
    }

    /// Like [`Self::bootstrap`], but with the given version and mode.
    pub fn bootstrap_at<'a>(
        version: ClusterVersion,
        mode: Mode,
        cluster: &str,
        placement: Placement,
        virtual_nodes: u16,
        members: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, DocumentError> {
        let mut document = Self {
            format: NEWEST_FORMAT,
            restoring: false,
            initial_version: None,
            cluster: cluster.to_owned(),
            epoch: 1,
            term: 0,
            phase: Phase::Bootstrapping,
            placement,
            virtual_nodes,
            members: Vec::new(),
            leaving: Vec::new(),
            dead: Vec::new(),
            tag_migration: None,
            colocated_databases: DatabaseSet::EMPTY,
            closed_databases: DatabaseSet::EMPTY,
        };
        document.encode_format(version, mode);
        document.check_virtual_nodes()?;
        document.add_members(members)?;
        document.validate()?;
        Ok(document)
    }

    /// Returns the next document, which records that bootstrapping has finished.
    #[must_use]
    pub fn bootstrapped(&self) -> Self {
        Self { phase: Phase::Bootstrapped, epoch: self.epoch + 1, ..self.clone() }
    }

    /// Returns the next document with one shard added. See [`Self::with_members_added`].
    pub fn with_member_added(&self, name: &str, incarnation: &str) -> Result<Self, DocumentError> {
        self.with_members_added([(name, incarnation)])
    }

    /// Returns the next document with the given (name, incarnation) pairs appended. A shard that is
    /// still leaving gets its previous tokens back, unless that would unbalance the ring.
    pub fn with_members_added<'a>(
        &self,
        joiners: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, DocumentError> {
        self.next_with(|next| next.add_members(joiners))
    }

    /// Returns the next document with the named shard moved from `members` to `leaving`.
    pub fn with_member_removed(&self, name: &str) -> Result<Self, DocumentError> {
        self.next_with(|next| {
            let left = next.members.extract_if(.., |member| member.name == name).next();
            let mut left = left.ok_or_else(|| DocumentError::NotAMember(name.to_owned()))?;
            // Chosen tokens fit only the ring that they were chosen for.
            left.tokens.clear();
            left.salts.resize(self.n_salts(), 0);
            next.leaving.push(left);
            Ok(())
        })
    }

    /// Returns the next document with a retired shard removed from `leaving`.
    pub fn with_leaver_retired(
        &self,
        name: &str,
        incarnation: &str,
    ) -> Result<Self, DocumentError> {
        self.next_with(|next| {
            let retired = next.leaving.extract_if(.., |left| left.is(name, incarnation)).next();
            retired.map(drop).ok_or_else(|| DocumentError::NotAMember(name.to_owned()))
        })
    }

    /// Returns the next document with this incarnation declared dead. If it is a member, the shard
    /// continues as the incarnation `replacement`, or is removed from the ring if that is `None`.
    pub fn with_dead(
        &self,
        name: &str,
        incarnation: &str,
        replacement: Option<&str>,
    ) -> Result<Self, DocumentError> {
        self.next_with(|next| {
            if !next.is_dead(name, incarnation) {
                let (name, incarnation) = (name.to_owned(), incarnation.to_owned());
                next.dead.push(DeadShard { name, incarnation, settled: false });
            }
            next.leaving.retain(|left| !left.is(name, incarnation));
            if let Some(new) = replacement {
                let lost = next.members.iter_mut().filter(|member| member.is(name, incarnation));
                lost.for_each(|member| new.clone_into(&mut member.incarnation));
            }
            next.members.retain(|member| !member.is(name, incarnation));
            Ok(())
        })
    }

    /// Returns the next document, which records that all ranges of dead shards have new owners.
    pub fn with_dead_settled(&self) -> Result<Self, DocumentError> {
        self.next_with(|next| {
            next.dead.iter_mut().for_each(|dead| dead.settled = true);
            Ok(())
        })
    }

    /// Returns the next document, which starts the migration to hash tags. Returns the document
    /// unchanged if the migration has already started or the ring has hash tags.
    pub fn with_hash_tags(&self) -> Result<Self, DocumentError> {
        if self.mode() != Mode::Untagged {
            return Ok(self.clone());
        }
        self.next_with(|next| {
            next.encode_format(self.version(), Mode::Migrating);
            next.tag_migration = Some(TagMigration::default());
            Ok(())
        })
    }

    /// Returns the next document in the migration to hash tags, marking the part in flight as done.
    pub fn with_tags_migrated(&self) -> Result<Self, DocumentError> {
        self.next_with(|next| {
            next.tag_migration = next.tag_migration.and_then(TagMigration::next);
            if next.tag_migration.is_none() {
                next.encode_format(self.version(), Mode::Serving);
            }
            Ok(())
        })
    }

    /// Returns the next document, with these colocated and closed databases.
    pub fn with_databases(
        &self,
        colocated: DatabaseSet,
        closed: DatabaseSet,
    ) -> Result<Self, DocumentError> {
        self.next_with(|next| {
            (next.colocated_databases, next.closed_databases) = (colocated, closed);
            Ok(())
        })
    }

    /// Looks up a member by name.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// Iterates over all shards that may own ranges: the members and those still leaving.
    pub fn listed(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().chain(&self.leaving)
    }

    /// Whether the named shard is a member or is still leaving.
    #[must_use]
    pub fn lists(&self, name: &str) -> bool {
        self.listed().any(|member| member.name == name)
    }

    /// Whether this incarnation has been declared lost.
    #[must_use]
    pub fn is_dead(&self, name: &str, incarnation: &str) -> bool {
        self.dead.iter().any(|dead| dead.name == name && dead.incarnation == incarnation)
    }

    /// Iterates over a member's tokens in index order.
    pub fn tokens<'a>(&self, member: &'a Member) -> impl Iterator<Item = Point> + use<'a> {
        let tokens = self.token_fn(&member.name);
        let n_hashed = if member.tokens.is_empty() { self.virtual_nodes } else { 0 };
        let hashed = (0..n_hashed).map(move |index| {
            tokens(index, member.salts.get(usize::from(index)).copied().unwrap_or(0))
        });
        hashed.chain(member.tokens.iter().copied().map(Point::of_slot))
    }

    /// Returns a function from (index, salt) to token. If the ring has hash tags or is migrating to
    /// them, tokens are aligned to slot boundaries so that no slot is split between shards.
    fn token_fn<'a>(&self, name: &'a str) -> impl Fn(u16, u8) -> Point + use<'a> {
        let placement = self.placement;
        let splits_slots = self.mode() == Mode::Untagged;
        move |index, salt| {
            let token = token(placement, name, index, salt);
            if splits_slots { token } else { token.slot_start() }
        }
    }

    /// Returns which keys are placed by their hash tag.
    #[must_use]
    pub fn hash_tags(&self) -> HashTags {
        match self.tag_migration {
            Some(migration) => HashTags::Migrating(migration),
            None if self.mode() == Mode::Untagged => HashTags::Off,
            None => HashTags::On,
        }
    }

    /// Checks that the document describes a valid ring and is within all limits.
    pub fn validate(&self) -> Result<(), DocumentError> {
        format::check(self.format)?;
        let (format, found) = (self.format, self.tag_migration);
        if self.restoring && self.version() < ClusterVersion::V0_4 {
            return Err(DocumentError::RestoringField(format));
        }
        let is_migrating = self.mode() == Mode::Migrating;
        // Migration progress must be present in the migration's format, and only there.
        if !found.map_or(!is_migrating, |found| is_migrating && found.is_valid()) {
            return Err(DocumentError::TagMigration { format, found });
        }
        let databases = self.colocated_databases | self.closed_databases;
        if !databases.is_empty() && self.version() < ClusterVersion::V0_2 {
            return Err(DocumentError::Colocation(format));
        }
        check_id("cluster", &self.cluster)?;
        self.check_virtual_nodes()?;
        self.check_chosen_tokens()?;
        if !(1..=MAX_EPOCH).contains(&self.epoch) {
            return Err(DocumentError::Number { what: "epoch", value: self.epoch });
        }
        if self.term > MAX_EPOCH {
            return Err(DocumentError::Number { what: "term", value: self.term });
        }
        if self.members.is_empty() || self.members.len() > MAX_MEMBERS {
            return Err(DocumentError::MemberCount(self.members.len()));
        }
        if self.dead.len() > MAX_DEAD {
            return Err(DocumentError::DeadCount(self.dead.len()));
        }
        let dead: BTreeSet<(&str, &str)> =
            self.dead.iter().map(|dead| (&*dead.name, &*dead.incarnation)).collect();
        if self.leaving.len() > MAX_MEMBERS {
            return Err(DocumentError::LeaverCount(self.leaving.len()));
        }
        let (mut names, mut volumes) = (BTreeSet::new(), BTreeSet::new());
        let duplicate = self.members.iter().find(|member| !names.insert(&member.name));
        if let Some(member) = duplicate {
            return Err(DocumentError::AlreadyMember(member.name.clone()));
        }
        for member in self.listed() {
            self.check_member(member)?;
            if !volumes.insert((&member.name, &member.incarnation)) {
                return Err(DocumentError::AlreadyMember(member.name.clone()));
            }
            if dead.contains(&(&*member.name, &*member.incarnation)) {
                return Err(DocumentError::Dead {
                    name: member.name.clone(),
                    incarnation: member.incarnation.clone(),
                });
            }
        }
        Ok(())
    }

    /// Parses and validates a JSON document. The format version is checked first, so that a newer
    /// format is reported as such instead of as a parse error.
    pub fn from_json(json: &[u8]) -> Result<Self, DocumentError> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let unreadable = |error: serde_json::Error| DocumentError::Unreadable(error.to_string());
        let head: Head = serde_json::from_slice(json).map_err(unreadable)?;
        format::check(head.format)?;
        let document: Self = serde_json::from_slice(json).map_err(unreadable)?;
        document.validate()?;
        Ok(document)
    }

    /// Serializes the document as indented JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        let mut json = serde_json::to_string_pretty(self).unwrap_or_default();
        json.push('\n');
        json
    }

    /// Applies `change` to a clone with the next epoch, and validates the result.
    fn next_with(
        &self,
        change: impl FnOnce(&mut Self) -> Result<(), DocumentError>,
    ) -> Result<Self, DocumentError> {
        self.validate()?;
        if self.phase == Phase::Bootstrapping {
            return Err(DocumentError::Bootstrapping);
        }
        let mut next = Self { epoch: self.epoch + 1, ..self.clone() };
        change(&mut next)?;
        if next.members.is_empty() {
            return Err(DocumentError::LastMember);
        }
        next.validate()?;
        Ok(next)
    }

    fn add_members<'a>(
        &mut self,
        joiners: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(), DocumentError> {
        let mut layout = TokenLayout::default();
        for member in &self.members {
            layout.add(self.tokens(member));
        }
        for (name, incarnation) in joiners {
            if self.member(name).is_some() {
                return Err(DocumentError::AlreadyMember(name.to_owned()));
            }
            if self.members.len() >= MAX_MEMBERS {
                return Err(DocumentError::MemberCount(self.members.len() + 1));
            }
            let left = self.leaving.extract_if(.., |left| left.is(name, incarnation)).next();
            if let Some(left) = left.filter(|left| layout.stays_balanced_with(self.tokens(left))) {
                layout.add(self.tokens(&left));
                self.members.push(left);
                continue;
            }
            let salts = match self.placement {
                Placement::Classic => Vec::new(),
                Placement::Balanced => layout.add_balanced(self.virtual_nodes, self.token_fn(name)),
            };
            let (name, incarnation) = (name.to_owned(), incarnation.to_owned());
            self.members.push(Member { name, incarnation, salts, tokens: Vec::new() });
        }
        Ok(())
    }

    fn check_virtual_nodes(&self) -> Result<(), DocumentError> {
        if (1..=MAX_VIRTUAL_NODES).contains(&self.virtual_nodes) {
            Ok(())
        } else {
            Err(DocumentError::VirtualNodes(self.virtual_nodes))
        }
    }

    /// The number of salts of a member whose tokens are hashed.
    fn n_salts(&self) -> usize {
        match self.placement {
            Placement::Classic => 0,
            Placement::Balanced => usize::from(self.virtual_nodes),
        }
    }

    fn check_member(&self, member: &Member) -> Result<(), DocumentError> {
        if !is_valid_name(&member.name) {
            return Err(DocumentError::InvalidName(member.name.clone()));
        }
        check_id("incarnation", &member.incarnation)?;
        let expected = if member.tokens.is_empty() { self.n_salts() } else { 0 };
        if member.salts.len() != expected || member.salts.iter().any(|salt| *salt >= CANDIDATES) {
            return Err(DocumentError::Salts {
                name: member.name.clone(),
                expected,
                found: member.salts.len(),
            });
        }
        Ok(())
    }
}

/// Whether `name` is a valid shard name.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
        && name.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric())
}

fn check_id(what: &'static str, value: &str) -> Result<(), DocumentError> {
    if value.len() == 32 && value.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
    {
        Ok(())
    } else {
        Err(DocumentError::InvalidId { what, value: value.chars().take(64).collect() })
    }
}

#[cfg(test)]
mod tests;
