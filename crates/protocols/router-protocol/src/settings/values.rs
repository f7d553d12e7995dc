//! Pure. The values of all settings as text, as CONFIG GET lists them and backups record them.

use std::collections::BTreeMap;

use ring::DatabaseSet;
use serde::{Deserialize, Serialize};

use super::{SETTINGS, Setting, Target};

/// Each setting's name with its value in database 0, and `NAME@N` for each database that differs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Values(pub BTreeMap<String, String>);

impl Values {
    /// Lists the value that `value_in` returns for each setting and database.
    pub fn list(value_in: impl Fn(&Setting, u8) -> i64) -> Self {
        let mut values = BTreeMap::new();
        for setting in SETTINGS {
            let usual = value_in(setting, 0);
            values.insert(setting.name.to_owned(), (setting.format)(usual));
            for database in 1..DatabaseSet::CAPACITY {
                let value = value_in(setting, database);
                if value != usual {
                    let name = Target::of(setting, database).to_string();
                    values.insert(name, (setting.format)(value));
                }
            }
        }
        Self(values)
    }

    /// The value in a database. Returns `None` if it is missing or invalid.
    pub fn get(&self, setting: &'static Setting, database: u8) -> Option<i64> {
        let own = self.0.get(&Target::of(setting, database).to_string());
        (setting.parse)(own.or_else(|| self.0.get(setting.name))?.as_bytes()).ok()
    }

    /// Sets the value of the databases that have none of their own.
    pub fn insert(&mut self, setting: &Setting, value: i64) {
        self.0.insert(setting.name.to_owned(), (setting.format)(value));
    }

    /// Whether no value is listed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
