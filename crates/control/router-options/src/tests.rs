//! Tests that the forms of every option agree, whichever options there are.

use clap::{Args as _, Command, FromArgMatches as _};

use super::*;

fn command() -> Command {
    RouterOptions::augment_args(Command::new("router").no_binary_name(true))
}

fn parse(argument: &str) -> RouterOptions {
    let matches = command().try_get_matches_from([argument]).expect(argument);
    RouterOptions::from_arg_matches(&matches).expect(argument)
}

#[test]
fn the_default_in_the_help_is_the_one_in_effect() {
    for option in command().get_arguments() {
        let help = option.get_help().expect("a description").to_string();
        let default = help.trim_end_matches(']').split_once(" [default: ").map_or("", |it| it.1);
        let given = parse(&format!("--{}={default}", option.get_long().expect("a flag")));
        assert_ne!(given, RouterOptions::default(), "{option}");
        assert_eq!(OptionValues::from(given), OptionValues::default(), "{option}");
    }
}

#[test]
fn an_option_overrides_only_its_own_default() {
    let expected = OptionValues { split_multi_key: true, ..OptionValues::default() };
    assert_eq!(OptionValues::from(parse("--split-multi-key")), expected);
}

#[cfg(feature = "kubernetes")]
#[test]
fn the_flag_of_a_field_accepts_what_its_schema_allows() {
    use serde_json::{Value, json};

    let schema = schemars::schema_for!(OptionFields).to_value();
    for (field, schema) in schema["properties"].as_object().expect("fields") {
        let bounds = ["minimum", "maximum"].iter().filter_map(|bound| schema.get(bound));
        let mut values = Vec::from_iter(bounds.cloned());
        values.extend(schema["enum"].as_array().into_iter().flatten().cloned());
        if schema["type"][0] == "boolean" {
            values.extend([true, false].map(Value::from));
        }
        values.extend(schema["maxLength"].as_u64().map(|it| "x".repeat(it as usize).into()));
        assert!(!values.is_empty(), "give {field} a limit, or list its words: {schema}");
        for value in values {
            let fields: OptionFields =
                serde_json::from_value(json!({ field: value })).expect(field);
            let set = Vec::from_iter(fields.variables().into_iter().filter(|it| !it.1.is_null()));
            let [(variable, passed)] = &set[..] else { panic!("{field} sets {set:?}") };
            let name = variable.trim_start_matches("RINGKV_").to_ascii_lowercase();
            let given = parse(&format!("--{}={}", name.replace('_', "-"), forms::text(passed)));
            assert_eq!(json!(given), json!({ name: value }));
        }
    }
}
