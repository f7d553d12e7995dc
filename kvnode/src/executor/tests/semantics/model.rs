//! Compares random command sequences against a simple reference model.

use std::collections::BTreeMap;

use proptest::prelude::*;
use resp::redis::{NOT_AN_INTEGER, Reply};

use super::{Fixture, show};

fn line() -> impl Strategy<Value = String> {
    let (key, value) = ("[a-d]", "[a-c]{0,6}|-?[1-9]?[0-9]");
    prop_oneof![
        key.prop_map(|key| format!("GET {key}")),
        (key, value, "(PX [1-9][0-9]{0,4}|KEEPTTL)?", "(NX|XX)?").prop_map(
            |(key, value, ttl, condition)| format!("SET {key} '{value}' {ttl} {condition}")
        ),
        (key, value).prop_map(|(key, value)| format!("APPEND {key} '{value}'")),
        (key, 0..12, value).prop_map(|(key, at, value)| format!("SETRANGE {key} {at} '{value}'")),
        (key, -16..16, -16..16).prop_map(|(key, a, b)| format!("GETRANGE {key} {a} {b}")),
        (key, -9..9).prop_map(|(key, amount)| format!("INCRBY {key} {amount}")),
        "DEL [a-d]( [a-d]){0,2}",
        (key, -99..30_000).prop_map(|(key, ms)| format!("PEXPIRE {key} {ms}")),
        key.prop_map(|key| format!("PERSIST {key}")),
        key.prop_map(|key| format!("PTTL {key}")),
        (0..16_000).prop_map(|ms| format!("+ {ms}")),
    ]
}

/// Maps keys to values and expiry times. Expired entries are removed before each command.
#[derive(Default)]
struct Model {
    now_ms: i64,
    entries: BTreeMap<String, (Vec<u8>, Option<i64>)>,
}

impl Model {
    /// Runs a command and formats its reply like [`show`].
    fn run(&mut self, args: &[&str]) -> String {
        let now_ms = self.now_ms;
        self.entries.retain(|_, (_, expiry)| expiry.is_none_or(|expiry| expiry > now_ms));
        let bulk = |bytes: &[u8]| show(&Reply::Bulk(bytes.to_vec().into()));
        let number = |index: usize| args[index].parse::<i64>().unwrap();
        let key = args[1];
        let old = self.entries.get(key).cloned();
        let (value, expiry) = old.clone().unwrap_or_default();
        match args[0] {
            "GET" => old.map_or("(nil)".into(), |_| bulk(&value)),
            "SET" => {
                let is = |arg| args[3..].contains(&arg);
                if is("NX") && old.is_some() || is("XX") && old.is_none() {
                    return "(nil)".into();
                }
                let ttl = is("PX").then(|| now_ms + number(4));
                let expiry = ttl.or(expiry.filter(|_| is("KEEPTTL")));
                self.put(key, args[2].into(), expiry);
                "OK".into()
            }
            "APPEND" => self.put(key, [&value, args[2].as_bytes()].concat(), expiry),
            "SETRANGE" if args[3].is_empty() => value.len().to_string(),
            "SETRANGE" => {
                let (mut value, patch, at) = (value, args[3].as_bytes(), number(2) as usize);
                let end = at + patch.len();
                value.resize(value.len().max(end), 0);
                value[at..end].copy_from_slice(patch);
                self.put(key, value, expiry)
            }
            "GETRANGE" => {
                let (a, b, length) = (number(2), number(3), value.len() as i64);
                let absolute = |index: i64| if index < 0 { (length + index).max(0) } else { index };
                let is_empty = a < 0 && b < 0 && a > b;
                let indexes =
                    (0..length).filter(|at| !is_empty && (absolute(a)..=absolute(b)).contains(at));
                bulk(&indexes.map(|at| value[at as usize]).collect::<Vec<_>>())
            }
            "INCRBY" => {
                let text = if old.is_some() { String::from_utf8_lossy(&value) } else { "0".into() };
                match text.parse::<i64>().ok().filter(|number| number.to_string() == text) {
                    Some(old) => {
                        let sum = (old + number(2)).to_string();
                        self.put(key, sum.clone().into(), expiry);
                        sum
                    }
                    None => NOT_AN_INTEGER.into(),
                }
            }
            "DEL" => {
                let keys = args[1..].iter();
                keys.filter(|key| self.entries.remove(**key).is_some()).count().to_string()
            }
            "PEXPIRE" | "PERSIST" if old.is_none() => "0".into(),
            "PEXPIRE" => {
                self.put(key, value, Some(now_ms + number(2)));
                "1".into()
            }
            "PERSIST" => {
                self.put(key, value, None);
                i32::from(expiry.is_some()).to_string()
            }
            _ => old.map_or(-2, |_| expiry.map_or(-1, |expiry| expiry - now_ms)).to_string(),
        }
    }

    /// Stores a value and returns its length.
    fn put(&mut self, key: &str, value: Vec<u8>, expiry: Option<i64>) -> String {
        let length = value.len().to_string();
        self.entries.insert(key.to_owned(), (value, expiry));
        length
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn commands_match_the_model(lines in proptest::collection::vec(line(), 1..100)) {
        let (mut fixture, mut model) = (Fixture::at(0), Model::default());
        for line in &lines {
            let args: Vec<_> = line.split_whitespace().collect();
            if args[0] == "+" {
                let ms: u32 = args[1].parse().unwrap();
                fixture.time.advance(ms.into());
                model.now_ms += i64::from(ms);
                continue;
            }
            let unquoted: Vec<&str> = args.iter().map(|arg| arg.trim_matches('\'')).collect();
            let expected = model.run(&unquoted);
            prop_assert_eq!(fixture.call(&args.join(" ")), expected, "{}", line);
        }
    }
}
