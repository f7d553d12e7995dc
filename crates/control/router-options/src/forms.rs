//! Pure. Derives every form of an option from its declaration.

use serde::Serialize;
use serde_json::json;

/// Defines `OptionValues`, `RouterOptions` and `OptionFields`. An entry has one paragraph of
/// documentation, attributes for clap and for the schema, and `name: Type = default`.
macro_rules! declare {
    (kubernetes { $($kubernetes:tt)* } others { $($others:tt)* }) => {
        $crate::forms::declare!(@options $($kubernetes)* $($others)*);
        #[cfg(feature = "kubernetes")]
        $crate::forms::declare!(@fields $($kubernetes)*);
    };
    (@options $(
        $(#[doc = $doc:literal])+ $(#[arg($($arg:tt)*)])+ $(#[schemars($($schema:tt)*)])?
        $name:ident: $type:ty = $default:expr,
    )*) => {
        /// The values with which a router runs.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct OptionValues {
            $($(#[doc = $doc])+ pub $name: $type,)*
        }

        impl Default for OptionValues {
            fn default() -> Self {
                RouterOptions::default().into()
            }
        }

        /// The options that are given on a command line, or saved in cluster.json.
        #[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
        pub struct RouterOptions {
            $(
                #[arg(long, hide_possible_values = true)]
                #[arg(help = $crate::forms::help(concat!($($doc),+), &$default))]
                $(#[arg($($arg)*)])+
                #[serde(skip_serializing_if = "Option::is_none")]
                $name: Option<$type>,
            )*
        }

        impl From<RouterOptions> for OptionValues {
            fn from(given: RouterOptions) -> Self {
                Self { $($name: given.$name.unwrap_or($default),)* }
            }
        }
    };
    (@fields $(
        $(#[doc = $doc:literal])+ $(#[arg($($arg:tt)*)])+ $(#[schemars($($schema:tt)*)])?
        $name:ident: $type:ty = $default:expr,
    )*) => {
        /// The options that are fields of a KvCluster's `spec.router`.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[derive(schemars::JsonSchema)]
        #[serde(rename_all = "camelCase")]
        pub struct OptionFields {
            $(
                #[serde(default, skip_serializing_if = "Option::is_none")]
                #[schemars(description = $crate::forms::description(concat!($($doc),+), &$default))]
                $(#[schemars($($schema)*)])?
                $name: Option<$type>,
            )*
        }

        impl OptionFields {
            /// The environment variable of each field with its value, which is null if it is unset.
            pub fn variables(&self) -> Vec<(String, serde_json::Value)> {
                let variable = |name: &str| format!("RINGKV_{}", name.to_ascii_uppercase());
                vec![$((variable(stringify!($name)), serde_json::json!(self.$name))),*]
            }
        }
    };
}
pub(crate) use declare;

/// The text of an option in `--help`.
pub(crate) fn help(doc: &str, default: &impl Serialize) -> String {
    let doc = doc.trim().trim_end_matches('.');
    match text(default).as_str() {
        "" => doc.to_owned(),
        default => format!("{doc} [default: {default}]"),
    }
}

/// The text of a field in `kubectl explain`.
#[cfg(feature = "kubernetes")]
pub(crate) fn description(doc: &str, default: &impl Serialize) -> String {
    match text(default).as_str() {
        "" => doc.trim().to_owned(),
        default => format!("{} Defaults to {default}.", doc.trim()),
    }
}

/// The schema of an enum, without its hidden values.
#[cfg(feature = "kubernetes")]
pub(crate) fn words<T: clap::ValueEnum>(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    let values = T::value_variants().iter().filter_map(T::to_possible_value);
    let words = values.filter(|it| !it.is_hide_set()).map(|it| it.get_name().to_owned());
    schemars::json_schema!({ "type": "string", "enum": Vec::from_iter(words) })
}

/// A value as it is written on a command line.
pub(crate) fn text(value: &impl Serialize) -> String {
    let value = json!(value);
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
