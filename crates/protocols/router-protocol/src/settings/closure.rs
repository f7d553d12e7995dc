//! Pure. The databases that are closed to clients while a restore or an import fills them (ADR 78).

use std::fmt;

use ring::{DatabaseSet, Point};

/// Why a database is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// `ringkv restore`.
    Restore = 1,
    /// `ringkv import`.
    Import = 2,
    /// `ringkv import --follow`, during which clients may read.
    Follow = 3,
}

impl Purpose {
    const ALL: [Self; 3] = [Self::Restore, Self::Import, Self::Follow];

    const fn name(self) -> &'static str {
        match self {
            Self::Restore => "restore",
            Self::Import => "import",
            Self::Follow => "follow",
        }
    }
}

/// The value of the setting `closed-for` in a closed database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closure {
    /// Why the database is closed.
    pub purpose: Purpose,
    /// A hash of the source, by which a repeated command recognizes its databases.
    source: u32,
}

impl Closure {
    /// The closure for the source with this description.
    pub fn new(purpose: Purpose, source: &str) -> Self {
        Self { purpose, source: (Point::of(source.as_bytes()).0 >> 96) as u32 }
    }

    /// Whether both are for the same source. An import may be resumed with or without `--follow`.
    pub const fn has_source_of(self, other: Self) -> bool {
        self.source == other.source
    }

    /// The value of the setting.
    pub const fn value(self) -> i64 {
        (self.purpose as i64) << 32 | self.source as i64
    }

    /// The inverse of [`Self::value`]. Returns `None` for an open database.
    pub fn of_value(value: i64) -> Option<Self> {
        let purpose = Purpose::ALL.into_iter().find(|it| *it as i64 == value >> 32)?;
        Some(Self { purpose, source: value as u32 })
    }

    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let (name, source) = std::str::from_utf8(text).ok()?.split_once(':')?;
        let purpose = Purpose::ALL.into_iter().find(|it| it.name() == name)?;
        Some(Self { purpose, source: u32::from_str_radix(source, 16).ok()? })
    }
}

impl fmt::Display for Closure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:08x}", self.purpose.name(), self.source)
    }
}

/// What clients may not do in which databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Closed {
    /// The databases that refuse writes, which are all that are closed.
    pub to_writes: DatabaseSet,
    /// Those of them that also refuse reads.
    pub to_reads: DatabaseSet,
}

impl Closed {
    /// Every database is open.
    pub const NONE: Self = Self { to_writes: DatabaseSet::EMPTY, to_reads: DatabaseSet::EMPTY };

    /// Whether any database is closed.
    #[inline]
    pub const fn is_any(self) -> bool {
        self.to_writes.bits() != 0
    }

    /// The error reply to a client's read or write in a database, unless that is allowed.
    #[cold]
    pub fn refusal(self, database: u8, writes: bool) -> Option<String> {
        if self.to_reads.contains(database) {
            return Some(format!(
                "LOADING database {database} is closed until a restore or an import has filled \
                 and verified it; the command was not applied; if that was interrupted, run the \
                 same ringkv command again, or give up with FLUSHDB or `ringkv import --abandon`"
            ));
        }
        (writes && self.to_writes.contains(database)).then(|| {
            format!(
                "LOADING database {database} is read-only until `ringkv import --finish`; the \
                 command was not applied; if the import was interrupted, run it again, or give up \
                 with FLUSHDB or `ringkv import --abandon`"
            )
        })
    }
}

impl FromIterator<(u8, Closure)> for Closed {
    fn from_iter<I: IntoIterator<Item = (u8, Closure)>>(closures: I) -> Self {
        closures.into_iter().fold(Self::NONE, |closed, (database, closure)| {
            let own = DatabaseSet::from_iter([database]);
            let unread = if closure.purpose == Purpose::Follow { DatabaseSet::EMPTY } else { own };
            Self { to_writes: closed.to_writes | own, to_reads: closed.to_reads | unread }
        })
    }
}

#[cfg(test)]
mod tests {
    use resp::redis::ErrorKind;

    use super::super::{CLOSED, Record, Target, Values};
    use super::*;

    #[test]
    fn the_stored_form_of_a_closure_is_stable() {
        let json = r#"[{"name":"closed-for","database":2,"version":1,"value":4294967551},
            {"name":"closed-for","database":3,"version":1,"value":12884901889}]"#;
        let record: Record = serde_json::from_str(json).unwrap();
        let texts = [1, 2, 3].map(|it| (CLOSED.format)(record.get(&CLOSED, it).unwrap_or(0)));
        assert_eq!(texts, ["none", "restore:000000ff", "follow:00000001"]);
        for text in texts {
            assert_eq!((CLOSED.format)((CLOSED.parse)(text.as_bytes()).unwrap()), text);
        }
        assert!((CLOSED.parse)(b"restore:100000000").is_err());
    }

    #[test]
    fn only_a_followed_database_can_be_read_and_backups_record_neither() {
        let mut record = Record::default();
        for (database, purpose) in (1..).zip(Purpose::ALL) {
            record.set(Target::of(&CLOSED, database), Closure::new(purpose, "a").value(), 1);
        }
        let refused = |writes| {
            [0, 1, 2, 3, 18].map(|database| {
                let refusal = record.closed().refusal(database, writes);
                refusal.is_some_and(|text| ErrorKind::of(text) == ErrorKind::Loading)
            })
        };
        assert_eq!(refused(false), [false, true, true, false, false]);
        assert_eq!(refused(true), [false, true, true, true, false]);
        assert_eq!(Values::list(|_, _| 1).get(&CLOSED, 1), None);
    }
}
