//! Pure. The namespaces of channels, and which of them a message reaches (ADR 27).

use ring::DatabaseSet;

/// The databases to which a user is confined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnDatabases {
    /// The databases.
    pub set: DatabaseSet,
    /// Whether the user shares channels only with the users of the same set.
    pub has_private_channels: bool,
}

/// The channels and patterns of one group of users. It travels beside a name and never inside it,
/// so no name can refer to another namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Namespace {
    /// The bits of the users' databases, or `None` for the shared namespace.
    databases: Option<u16>,
}

impl Namespace {
    /// The namespace of all users who have no private channels.
    pub const SHARED: Self = Self { databases: None };

    /// The namespace of a user who may be confined to `databases`.
    pub fn of(databases: Option<OwnDatabases>) -> Self {
        let private = databases.filter(|own| own.has_private_channels);
        Self { databases: private.map(|own| own.set.bits()) }
    }

    /// Encodes the namespace. The shared one is 0.
    pub fn number(self) -> u32 {
        self.databases.map_or(0, |bits| u32::from(bits) + 1)
    }

    /// The inverse of [`Self::number`]. Returns `None` if no namespace has the number.
    pub fn from_number(number: u32) -> Option<Self> {
        let databases = number.checked_sub(1).map(u16::try_from).transpose().ok()?;
        Some(Self { databases })
    }
}

/// The subscribers that may receive a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Those in the publisher's namespace.
    Namespace(Namespace),
    /// For a keyspace event, those in the shared namespace and in all that have this database.
    Database(u8),
}

impl Audience {
    /// The audience of a publisher who has no private channels.
    pub const SHARED: Self = Self::Namespace(Namespace::SHARED);

    pub(super) fn includes(self, namespace: Namespace) -> bool {
        match self {
            Self::Namespace(own) => own == namespace,
            Self::Database(database) => namespace
                .databases
                .map(DatabaseSet::from_bits)
                .is_none_or(|it| it.contains(database)),
        }
    }

    /// Encodes the audience in at most 18 bits. [`Self::SHARED`] is 0.
    pub(super) fn number(self) -> u32 {
        match self {
            Self::Namespace(namespace) => namespace.number() << 1,
            Self::Database(database) => (u32::from(database) << 1) | 1,
        }
    }

    pub(super) fn from_number(number: u32) -> Option<Self> {
        if number & 1 == 0 {
            Namespace::from_number(number >> 1).map(Self::Namespace)
        } else {
            u8::try_from(number >> 1).ok().map(Self::Database)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn private(bits: u16) -> Namespace {
        let set = DatabaseSet::from_bits(bits);
        Namespace::of(Some(OwnDatabases { set, has_private_channels: true }))
    }

    #[test]
    fn only_keyspace_events_reach_several_namespaces() {
        let namespaces = [Namespace::SHARED, private(0), private(0b10), private(0b110)];
        for (audience, expected) in [
            (Audience::SHARED, [true, false, false, false]),
            (Audience::Namespace(private(0b10)), [false, false, true, false]),
            (Audience::Database(1), [true, false, true, true]),
            (Audience::Database(2), [true, false, false, true]),
        ] {
            assert_eq!(namespaces.map(|it| audience.includes(it)), expected, "{audience:?}");
        }
    }

    #[test]
    fn an_audience_survives_its_encoding() {
        let audiences = [Namespace::SHARED, private(0), private(u16::MAX)].map(Audience::Namespace);
        for audience in audiences.into_iter().chain([0, u8::MAX].map(Audience::Database)) {
            assert_eq!(Audience::from_number(audience.number()), Some(audience));
        }
        assert_eq!(Audience::SHARED.number(), 0);
        assert_eq!([u32::MAX - 1, u32::MAX].map(Audience::from_number), [None, None]);
    }
}
