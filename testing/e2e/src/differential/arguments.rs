//! Pure. Generates valid and invalid command arguments: keys, values, numbers and options.

use std::ops::{Deref, DerefMut};

use super::step::Args;
use crate::random::Random;

/// Number of ordinary keys.
const KEYS: u32 = 24;
/// Number of keys of each collection type.
pub(super) const FAMILY_KEYS: u32 = 3;
const LONG_VALUE_BYTES: u32 = 8 * 1024;
const HUGE_VALUE_BYTES: u32 = 1024 * 1024;
/// Limit on the offsets of intentionally valid writes.
const MAX_OFFSET: u32 = 200_000;
/// Earliest future expiry, as a Unix time. It is far enough away that clock skew does not matter.
const FIRST_EXPIRY_SECONDS: u64 = 2_200_000_000;

/// Integer edge cases and malformed integers.
const ODD_NUMBERS: [&str; 30] = [
    "0",
    "-0",
    "00",
    "01",
    "-01",
    "+1",
    " 1",
    "1 ",
    "1.0",
    "1e2",
    "1x",
    "",
    "-",
    "abc",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775808",
    "-9223372036854775809",
    "18446744073709551615",
    "18446744073709551616",
    "9223372036854775",
    "9223372036854776",
    "-9223372036854776",
    "2147483647",
    "2147483648",
    "-2147483649",
    "4294967296",
    "99999999999999999999",
    "-1",
    "1\u{0}",
];

/// Floating-point edge cases and malformed floats.
const ODD_FLOATS: [&str; 23] = [
    "0.1", "-0.25", ".5", "1.", "-.5", "1e3", "1e-3", "3.0e0", "+2.5", "inf", "-inf", "Infinity",
    "nan", "NaN", "1e5000", "-1e5000", "1e-400", "", " 1", "1 ", "1.2.3", "abc", "1e",
];

/// Arguments that a mutation may substitute or append.
pub(super) const BAD_WORDS: [&str; 12] =
    ["", "NX", "XX", "EX", "PX", "GET", "KEEPTTL", "GT", "COUNT", "-1", "syntax", "\u{0}"];

/// A random generator of arguments.
pub(super) struct ArgGenerator(Random);

impl Deref for ArgGenerator {
    type Target = Random;

    fn deref(&self) -> &Random {
        &self.0
    }
}

impl DerefMut for ArgGenerator {
    fn deref_mut(&mut self) -> &mut Random {
        &mut self.0
    }
}

impl ArgGenerator {
    pub(super) fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    /// Picks one of the given strings.
    pub(super) fn word_of(&mut self, choices: &[&str]) -> Vec<u8> {
        self.one_of(choices).as_bytes().to_vec()
    }

    /// Picks a key from a small set, so that keys are often reused.
    pub(super) fn key(&mut self) -> Vec<u8> {
        match self.below(20) {
            0 => Vec::new(),
            1 => vec![0, 255, b'\r', b'\n', 128],
            2 => b"with space {t}".to_vec(),
            3 => vec![b'x'; 300],
            4 => "schlüssel".as_bytes().to_vec(),
            5..9 => format!("{{t}}{}", self.below(KEYS)).into_bytes(),
            _ => format!("k{}", self.below(KEYS)).into_bytes(),
        }
    }

    /// Picks one of a family's few keys, and now and then a key of another type.
    pub(super) fn key_of(&mut self, prefix: &str) -> Vec<u8> {
        let prefix = match self.below(60) {
            0 => return b"string".to_vec(),
            1 | 2 => self.one_of(&["l", "s", "h", "z", "x"]),
            _ => prefix,
        };
        format!("{prefix}{}", self.below(FAMILY_KEYS)).into_bytes()
    }

    /// Fills the placeholder `keys` with a few keys of a family, `counted_keys` with their number
    /// followed by them, and any other with one key.
    pub(super) fn keys_of(&mut self, prefix: &str, placeholder: &str) -> Args {
        let max = if matches!(placeholder, "keys" | "counted_keys") { 3 } else { 1 };
        let mut keys = self.repeated(max, |random| random.key_of(prefix));
        if placeholder == "counted_keys" {
            keys.insert(0, keys.len().to_string().into_bytes());
        }
        keys
    }

    /// Generates between one and `max` items.
    pub(super) fn repeated<T>(&mut self, max: u32, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..=self.below(max)).map(|_| item(self)).collect()
    }

    /// Picks a choice with a probability that is proportional to its weight.
    pub(super) fn weighted<'a, T>(&mut self, choices: &'a [(u32, T)]) -> &'a T {
        let mut left = self.below(choices.iter().map(|(weight, _)| weight).sum());
        let mut choices = choices.iter();
        let chosen = choices.find(|(weight, _)| {
            let is_chosen = left < *weight;
            left = left.saturating_sub(*weight);
            is_chosen
        });
        &chosen.expect("a weight is positive").1
    }

    /// Expands a template of words. `A|B,C|` stands for `A`, or `B C`, or nothing, and `$name` for
    /// what `fill` returns for that name.
    pub(super) fn expand(
        &mut self,
        template: &str,
        mut fill: impl FnMut(&mut Self, &str) -> Args,
    ) -> Args {
        let mut args = Args::new();
        for word in template.split_whitespace() {
            let alternatives: Vec<_> = word.split('|').collect();
            for word in self.one_of(&alternatives).split(',').filter(|word| !word.is_empty()) {
                match word.strip_prefix('$').filter(|name| !name.is_empty()) {
                    Some(name) => args.extend(fill(self, name)),
                    None => args.push(word.into()),
                }
            }
        }
        args
    }

    /// Expands a template without placeholders.
    pub(super) fn choose(&mut self, template: &str) -> Args {
        self.expand(template, |_, _| Args::new())
    }

    /// Mutates a command, which usually makes it invalid. It never becomes valid only in Valkey.
    pub(super) fn mutate(&mut self, args: &mut Args) {
        let original = args.clone();
        let len = u32::try_from(args.len()).unwrap_or(u32::MAX);
        let index = self.below(len) as usize;
        match self.below(5) {
            0 if index > 0 => {
                args.remove(index);
            }
            1 => {
                let copy = args[index].clone();
                args.insert(index, copy);
            }
            2 if index > 0 => args[index] = self.word_of(&BAD_WORDS),
            3 if args.len() > 2 && index > 0 => args.swap(1, index),
            _ => args.push(self.word_of(&BAD_WORDS)),
        }
        let needs_valkey = match args[0].to_ascii_uppercase().as_slice() {
            b"BITCOUNT" => args.len() == 3,
            b"HSETEX" => args.iter().any(|arg| arg == b"NX" || arg == b"XX"),
            _ => false,
        };
        if needs_valkey {
            *args = original;
        }
    }

    /// Generates a value: a number, an empty string, or random bytes.
    pub(super) fn value(&mut self) -> Vec<u8> {
        match self.below(100) {
            0..30 => self.small_number().into_bytes(),
            30..40 => self.word_of(&ODD_NUMBERS),
            40..48 => self.word_of(&ODD_FLOATS),
            48..55 => Vec::new(),
            55..93 => self.some_bytes(40),
            93..99 => self.some_bytes(LONG_VALUE_BYTES),
            _ if self.once_in(4) => self.some_bytes(HUGE_VALUE_BYTES),
            _ => self.some_bytes(LONG_VALUE_BYTES * 4),
        }
    }

    /// Generates up to `max` random bytes, printable half of the time.
    pub(super) fn some_bytes(&mut self, max: u32) -> Vec<u8> {
        let length = self.below(max + 1) as usize;
        let printable = self.once_in(2);
        let mut bytes = self.bytes(length);
        if printable {
            bytes.iter_mut().for_each(|byte| *byte = b' ' + *byte % 95);
        }
        bytes
    }

    /// Generates an integer, occasionally an edge case.
    pub(super) fn number(&mut self) -> Vec<u8> {
        if self.once_in(6) {
            return self.word_of(&ODD_NUMBERS);
        }
        self.small_number().into_bytes()
    }

    fn small_number(&mut self) -> String {
        let number = i64::from(self.below(2_000)) - 1_000;
        number.to_string()
    }

    /// Generates a floating-point number, occasionally an edge case.
    pub(super) fn float(&mut self) -> Vec<u8> {
        match self.below(4) {
            0 => self.word_of(&ODD_FLOATS),
            1 => self.small_number().into_bytes(),
            2 => format!("{}.{}", self.small_number(), self.below(100)).into_bytes(),
            _ => format!("0.{:06}", self.below(1_000_000)).into_bytes(),
        }
    }

    /// Generates a string index, often a negative one.
    pub(super) fn index(&mut self) -> Vec<u8> {
        match self.below(10) {
            0 => self.word_of(&ODD_NUMBERS),
            1 => format!("{}", i64::from(self.below(20_000)) - 10_000).into_bytes(),
            _ => format!("{}", i64::from(self.below(60)) - 30).into_bytes(),
        }
    }

    /// Generates a write offset. It avoids offsets between ringkv's value size limit and that of
    /// Redis, which only Redis would accept.
    pub(super) fn offset(&mut self) -> Vec<u8> {
        match self.below(20) {
            0 => self.word_of(&["-1", "abc", "", "536870912", "9223372036854775807", "01"]),
            1 => format!("{}", self.below(MAX_OFFSET)).into_bytes(),
            _ => format!("{}", self.below(50)).into_bytes(),
        }
    }

    /// Generates a bit offset, with the same restriction as [`Self::offset`].
    pub(super) fn bit(&mut self) -> Vec<u8> {
        match self.below(20) {
            0 => self.word_of(&["-1", "abc", "", "9223372036854775807", "01", "#-1", "#x"]),
            1 => format!("#{}", self.below(9)).into_bytes(),
            2 => self.below(MAX_OFFSET * 8).to_string().into_bytes(),
            _ => self.below(400).to_string().into_bytes(),
        }
    }

    /// Generates a TTL that is long, negative or an edge case.
    pub(super) fn time_to_live(&mut self, units_per_second: u64) -> Vec<u8> {
        if self.once_in(8) {
            return self.word_of(&ODD_NUMBERS);
        }
        if self.once_in(12) {
            return format!("-{}", self.below(100_000)).into_bytes();
        }
        let seconds = 10_000 + u64::from(self.below(100_000_000));
        (seconds * units_per_second).to_string().into_bytes()
    }

    /// Generates a Unix time that is far in the future, in the past, or an edge case.
    pub(super) fn unix_time(&mut self, units_per_second: u64) -> Vec<u8> {
        if self.once_in(8) {
            return self.word_of(&ODD_NUMBERS);
        }
        if self.once_in(12) {
            return (u64::from(self.below(1_000_000_000)) * units_per_second)
                .to_string()
                .into_bytes();
        }
        let seconds = FIRST_EXPIRY_SECONDS + u64::from(self.below(2_000_000_000));
        let rest = if units_per_second == 1 { 0 } else { u64::from(self.below(1_000)) };
        (seconds * units_per_second + rest).to_string().into_bytes()
    }

    /// Picks a glob pattern.
    pub(super) fn pattern(&mut self) -> Vec<u8> {
        let patterns: [&[u8]; 18] = [
            b"*", b"k*", b"k1?", b"k[0-3]", b"k[^0-3]", b"k[13]*", b"*1", b"?", b"", b"\\k*",
            b"k\\1", b"[", b"k[", b"k[]*", b"k[3-1]", b"*{t}*", b"\xff*", b"**1**",
        ];
        self.one_of(&patterns).to_vec()
    }

    /// Returns `word`, sometimes in lower or mixed case.
    pub(super) fn cased(&mut self, word: &str) -> Vec<u8> {
        match self.below(4) {
            0 => word.to_ascii_lowercase().into_bytes(),
            1 => {
                let flip =
                    |byte: u8| if self.once_in(2) { byte.to_ascii_lowercase() } else { byte };
                word.bytes().map(flip).collect()
            }
            _ => word.as_bytes().to_vec(),
        }
    }
}
