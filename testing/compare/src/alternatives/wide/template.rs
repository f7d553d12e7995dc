//! Pure. Expands the commands of a case.
//!
//! | Text | Meaning |
//! |---|---|
//! | `;` | Separates commands |
//! | `#` | The number of the repetition |
//! | `?`, `%` | A random number below 100,000, and below 100 |
//! | `N*(text)` | N copies, which `@` counts within a repetition and `^` across them |
//! | `=name` | An argument from [`Words`] |

use std::collections::HashMap;
use std::fmt::Write as _;

use anyhow::Context as _;
use serde_json::json;
use shell::rng::SplitMix64;

use crate::redis_client::protocol::{command, value};

/// Named arguments, which may be long or contain any byte.
#[derive(Clone, Debug)]
pub(super) struct Words(HashMap<String, Vec<u8>>);

impl Words {
    /// Values and JSON documents of several sizes.
    pub(super) fn new() -> Self {
        let text = |n_bytes| value(0, n_bytes).iter().map(|it| b'a' + it % 16).collect();
        let document = |n_items: u32| {
            let item =
                |id| json!({"id": id, "name": format!("item {id}"), "stock": {"a": 1, "b": 2}});
            let items = Vec::from_iter((0..n_items).map(item));
            json!({"n": 0, "items": items}).to_string().into_bytes()
        };
        let words = [
            ("=100B", text(100)),
            ("=1KB", text(1_000)),
            ("=10KB", text(10_000)),
            ("=1MB", text(1_000_000)),
            ("=doc", document(3)),
            ("=doc20KB", document(400)),
            ("=doc1MB", document(18_000)),
            ("=cursor", b"0".to_vec()),
        ];
        Self(words.into_iter().map(|(name, bytes)| (name.to_owned(), bytes)).collect())
    }

    pub(super) fn set(&mut self, name: &str, bytes: Vec<u8>) {
        self.0.insert(name.to_owned(), bytes);
    }

    /// The bytes of an argument. Fails for a name that is not defined.
    pub(super) fn resolve<'a>(&'a self, word: &'a str) -> anyhow::Result<&'a [u8]> {
        if !word.starts_with('=') {
            return Ok(word.as_bytes());
        }
        self.0.get(word).map(Vec::as_slice).with_context(|| format!("{word} is not defined"))
    }

    /// Encodes one repetition of `template`.
    pub(super) fn encode(&self, template: &str, repetition: u64) -> anyhow::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for words in commands(&expand(template, repetition)) {
            let arguments = words.iter().map(|word| self.resolve(word));
            bytes.extend(command(&arguments.collect::<anyhow::Result<Vec<_>>>()?));
        }
        Ok(bytes)
    }
}

/// Splits expanded text into commands and their arguments.
pub(super) fn commands(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.split(';').map(|it| Vec::from_iter(it.split_whitespace())).filter(|it| !it.is_empty())
}

/// Replaces everything but named arguments. The random numbers depend only on the arguments, so
/// that all servers get the same commands, and no case finds its keys cached by the one before.
pub(super) fn expand(template: &str, repetition: u64) -> String {
    let seed = template.bytes().fold(repetition, |seed, it| seed.wrapping_mul(31) ^ u64::from(it));
    let mut expansion =
        Expansion { text: String::new(), random: SplitMix64::new(seed), repetition };
    expansion.append(template, 0, 1);
    expansion.text
}

struct Expansion {
    text: String,
    random: SplitMix64,
    repetition: u64,
}

impl Expansion {
    fn append(&mut self, mut template: &str, copy: u64, n_copies: u64) {
        while let Some(first) = template.chars().next() {
            if let Some((count, inner, rest)) = group(template) {
                for copy in 0..count {
                    self.append(inner, copy, count);
                    self.text.push(' ');
                }
                template = rest;
                continue;
            }
            let _ = match first {
                '#' => write!(self.text, "{}", self.repetition),
                '?' => write!(self.text, "{}", self.random.next_u64() % 100_000),
                '%' => write!(self.text, "{}", self.random.next_u64() % 100),
                '@' => write!(self.text, "{copy}"),
                '^' => write!(self.text, "{}", self.repetition * n_copies + copy),
                _ => self.text.write_char(first),
            };
            template = &template[first.len_utf8()..];
        }
    }
}

/// Splits `N*(inner)rest`.
fn group(template: &str) -> Option<(u64, &str, &str)> {
    let (count, rest) = template.split_at(template.find(|it: char| !it.is_ascii_digit())?);
    let rest = rest.strip_prefix("*(")?;
    let mut depth = 1;
    let end = rest.find(|it| {
        depth += i32::from(it == '(') - i32::from(it == ')');
        depth == 0
    })?;
    Some((count.parse().ok()?, &rest[..end], &rest[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_counted_within_and_across_repetitions() {
        let text = expand("2*(SADD s@ 2*(m^);) GET k#", 5);
        let expected = ["SADD s0 m10 m11", "SADD s1 m10 m11", "GET k5"];
        assert_eq!(Vec::from_iter(commands(&text).map(|it| it.join(" "))), expected);
    }

    #[test]
    fn random_numbers_differ_only_between_repetitions() {
        assert_eq!(expand("? ? %", 1), expand("? ? %", 1));
        assert_ne!(expand("? ? %", 1), expand("? ? %", 2));
    }

    #[test]
    fn named_arguments_are_sent_as_they_are() {
        let mut words = Words::new();
        assert!(words.encode("GET =key", 0).is_err());
        words.set("=key", b"a #;".to_vec());
        assert_eq!(words.encode("GET =key", 0).unwrap(), command(&[b"GET", b"a #;"]));
    }
}
