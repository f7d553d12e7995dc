//! Pure. The cluster settings, which CONFIG SET changes for all routers and shards (ADR 72).
//!
//! Each is declared once, here. The declaration is all that CONFIG, the stored [`Record`], backups
//! and restores need. A value is a number everywhere but in commands and backups, which have text.

use std::fmt;

use resp::redis::{
    EventClasses, JSON_DOCUMENTS, NOT_AN_INTEGER, NOTIFY_KEYSPACE_EVENTS, SLOW_THRESHOLD_SETTING,
    parse_integer,
};
use ring::{DatabaseSet, RingDocument};

mod closure;
pub mod legacy;
mod record;
mod values;

pub use closure::{Closed, Closure, Purpose};
pub use record::Record;
pub use values::Values;

/// The name under which CONFIG GET lists all [`Values`].
pub const LISTING: &str = "cluster-settings";

/// The declaration of a setting.
pub struct Setting {
    /// The name in CONFIG, in the record and in backups.
    pub name: &'static str,
    /// Whether databases can have different values.
    pub is_per_database: bool,
    /// When a restore sets it.
    pub adoption: Adoption,
    /// The value that asks for nothing.
    pub off: i64,
    /// The value until it is changed, if that depends on how the cluster was created. Otherwise it
    /// is `off`.
    pub default: Option<fn(&RingDocument) -> i64>,
    /// Parses a value. An error is the text of a reply.
    pub parse: fn(&[u8]) -> Result<i64, &'static str>,
    /// The inverse of `parse`.
    pub format: fn(i64) -> String,
}

/// When a restore or an import gives an empty database the value of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adoption {
    /// Before the first key, because applications choose by it how they store their keys.
    BeforeKeys,
    /// After the last key, so that it does not apply to those writes, and only while it is off.
    AfterKeys,
}

/// The settings that backups record, which are all but [`CLOSED`].
pub static SETTINGS: [&Setting; 4] = [&DOCUMENTS, &NOTIFICATIONS, &SLOW_THRESHOLD, &STANDALONE];

/// 1 if the JSON commands exist, and otherwise 0 (ADR 67).
pub static DOCUMENTS: Setting = Setting {
    name: JSON_DOCUMENTS,
    is_per_database: true,
    adoption: Adoption::BeforeKeys,
    off: 0,
    default: Some(|document| document.has_documents_by_default().into()),
    parse: |text| match text.to_ascii_lowercase().as_slice() {
        b"yes" => Ok(1),
        b"no" => Ok(0),
        _ => Err("ERR json-documents takes yes or no"),
    },
    format: |value| if value == 0 { "no" } else { "yes" }.to_owned(),
};

/// The bits of the [`EventClasses`] that are published (ADR 46).
pub static NOTIFICATIONS: Setting = Setting {
    name: NOTIFY_KEYSPACE_EVENTS,
    is_per_database: true,
    adoption: Adoption::AfterKeys,
    off: 0,
    default: None,
    parse: |text| Ok(EventClasses::parse(text)?.0.into()),
    format: |value| EventClasses(value as u16).to_string(),
};

/// The threshold of the slow log in microseconds. While it is off, each router's option applies.
pub static SLOW_THRESHOLD: Setting = Setting {
    name: SLOW_THRESHOLD_SETTING,
    is_per_database: false,
    adoption: Adoption::AfterKeys,
    off: i64::MIN,
    default: None,
    parse: |text| match parse_integer(text) {
        Some(micros) => Ok(micros.max(i64::MIN + 1)),
        None if text.eq_ignore_ascii_case(b"default") => Ok(i64::MIN),
        None => Err(NOT_AN_INTEGER),
    },
    format: |value| if value == i64::MIN { "default".to_owned() } else { value.to_string() },
};

/// The bits of the [`DatabaseSet`] in which CLUSTER is refused (ADR 50).
pub static STANDALONE: Setting = Setting {
    name: "standalone-databases",
    is_per_database: false,
    adoption: Adoption::BeforeKeys,
    off: 0,
    default: Some(|document| match document.has_standalone_databases() {
        true => DatabaseSet::NONZERO.bits().into(),
        false => 0,
    }),
    parse: |text| match DatabaseSet::parse(text) {
        Some(list) => Ok(list.bits().into()),
        None => Err("ERR standalone-databases takes databases from 0 to 15, separated by commas"),
    },
    format: |value| DatabaseSet::from_bits(value as u16).to_string(),
};

/// The [value](Closure::value) of the restore or import that is filling a database (ADR 78).
pub static CLOSED: Setting = Setting {
    name: "closed-for",
    is_per_database: true,
    adoption: Adoption::BeforeKeys,
    off: 0,
    default: None,
    parse: |text| match Closure::parse(text) {
        Some(closure) => Ok(closure.value()),
        None if text.eq_ignore_ascii_case(b"none") => Ok(0),
        None => Err("ERR closed-for is set by restores and imports; none opens a database"),
    },
    format: |value| Closure::of_value(value).map_or_else(|| "none".to_owned(), |it| it.to_string()),
};

impl Setting {
    /// Finds the setting of a name such as `json-documents` or `json-documents@3`, ignoring case.
    pub fn named_by(word: &[u8]) -> Option<&'static Self> {
        let name = word.split(|byte| *byte == b'@').next()?;
        let mut all = SETTINGS.into_iter().chain([&CLOSED]);
        all.find(|setting| name.eq_ignore_ascii_case(setting.name.as_bytes()))
    }

    /// The value until it is changed.
    pub fn default_in(&self, document: &RingDocument) -> i64 {
        self.default.map_or(self.off, |default| default(document))
    }
}

impl PartialEq for Setting {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A setting and the databases that a command names, as in `json-documents@1,2`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Target {
    /// The setting.
    pub setting: &'static Setting,
    /// `None` stands for the whole cluster.
    pub databases: Option<DatabaseSet>,
}

impl Target {
    /// Parses a name. Returns `None` if it is not that of a setting, and the text of a reply if its
    /// databases are invalid.
    pub fn parse(word: &[u8]) -> Option<Result<Self, String>> {
        let setting = Setting::named_by(word)?;
        let name = setting.name;
        let list = word.get(name.len() + 1..).map(DatabaseSet::parse);
        Some(match list {
            None => Ok(setting.into()),
            Some(_) if !setting.is_per_database => {
                Err(format!("ERR {name} applies to the whole cluster; name no database"))
            }
            Some(Some(list)) if !list.is_empty() => Ok(Self { setting, databases: Some(list) }),
            Some(_) => Err(format!(
                "ERR {name}@ takes databases from 0 to 15, separated by commas, as in {name}@1,2"
            )),
        })
    }

    /// The setting in one database.
    pub fn of(setting: &'static Setting, database: u8) -> Self {
        Self { setting, databases: Some(DatabaseSet::from_iter([database])) }
    }
}

impl From<&'static Setting> for Target {
    fn from(setting: &'static Setting) -> Self {
        Self { setting, databases: None }
    }
}

/// The inverse of [`Target::parse`].
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.setting.name)?;
        self.databases.map_or(Ok(()), |databases| write!(f, "@{databases}"))
    }
}

#[cfg(test)]
mod tests;
