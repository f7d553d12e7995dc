//! Pure. Operations on a group of options that need no list of its fields.

use std::collections::BTreeMap;

use clap::{Arg, Args, Command};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A struct of options that `ringkv local` saves. Each field is an `Option` of a number, a Boolean
/// or a word, and has the name of its flag.
pub(crate) trait OptionGroup: Args + Serialize + DeserializeOwned {
    /// Takes each option that is not set from `saved`.
    fn or(self, saved: Self) -> Self {
        let merged = values(&saved).into_iter().chain(values(&self)).collect();
        serde_json::from_value(merged).expect("a group reads the values that it has written")
    }

    /// The options that are set, as command line arguments.
    fn arguments(&self) -> Vec<String> {
        let argument = |(name, value): (String, Value)| {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            format!("--{}={text}", name.replace('_', "-"))
        };
        values(self).into_iter().map(argument).collect()
    }

    /// Whether `option` belongs to this group.
    fn contains(option: &Arg) -> bool {
        let group = Self::augment_args(Command::default());
        group.get_arguments().any(|own| own.get_id() == option.get_id())
    }
}

/// The options that are set, by the name of their field.
fn values(group: &impl Serialize) -> BTreeMap<String, Value> {
    let Value::Object(fields) = json!(group) else { return BTreeMap::new() };
    fields.into_iter().filter(|(_, value)| !value.is_null()).collect()
}
