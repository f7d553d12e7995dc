//! Pure. Validates the structural schema constraints that the CRD uses, with the same messages as
//! the API server.

use serde_json::Value;

/// Returns the constraints that `value` or any nested value violates.
pub(super) fn violations(schema: &Value, value: &Value) -> Vec<String> {
    if value.is_null() && schema["nullable"] == true {
        return Vec::new();
    }
    let expected = schema["type"].as_str().unwrap_or_default();
    let is_expected = match expected {
        "" => true,
        "string" => value.is_string(),
        "integer" => value.is_i64() || value.is_u64(),
        "boolean" => value.is_boolean(),
        "array" => value.is_array(),
        _ => value.is_object(),
    };
    if !is_expected {
        return vec![format!("{value} must be of type {expected}")];
    }
    let mut all = Vec::new();
    let mut reject = |is_wrong: bool, why: String| all.extend(is_wrong.then_some(why));
    if let Some(allowed) = schema["enum"].as_array() {
        let all: Vec<String> = allowed.iter().map(Value::to_string).collect();
        reject(!allowed.contains(value), format!("supported values: {}", all.join(", ")));
    }
    let bound = |name: &str| value.as_f64().zip(schema[name].as_f64());
    if let Some((number, min)) = bound("minimum") {
        reject(number < min, format!("should be greater than or equal to {min}"));
    }
    if let Some((number, max)) = bound("maximum") {
        reject(number > max, format!("should be less than or equal to {max}"));
    }
    let is_above =
        |name: &str, length: usize| schema[name].as_u64().is_some_and(|max| length as u64 > max);
    match value {
        Value::String(text) => reject(is_above("maxLength", text.len()), "Too long".to_owned()),
        Value::Array(items) => {
            reject(is_above("maxItems", items.len()), "Too many".to_owned());
            all.extend(items.iter().flat_map(|item| violations(&schema["items"], item)));
        }
        Value::Object(fields) => {
            reject(is_above("maxProperties", fields.len()), "Too many".to_owned());
            for required in schema["required"].as_array().into_iter().flatten() {
                let is_there = required.as_str().is_some_and(|name| fields.contains_key(name));
                reject(!is_there, format!("{required}: Required value"));
            }
            for (name, value) in fields {
                let known = Some(&schema["properties"][name]).filter(|known| !known.is_null());
                all.extend(violations(known.unwrap_or(&schema["additionalProperties"]), value));
            }
        }
        _ => {}
    }
    all
}
