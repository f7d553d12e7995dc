//! Pure. Predicts the keys that a script's loop will use next, so that it need not wait for each.
//! Such names usually contain a counter, or the elements of an earlier reply in order.

use std::ops::Range;

use bytes::Bytes;
use foldhash::HashMap;
use resp::redis::Reply;

/// Each call of the script pays for this many predictions, which bounds the cost of wrong ones.
pub(super) const PREDICTIONS_PER_CALL: usize = 4;
/// The most names that are predicted at once.
const MAX_PREDICTIONS: usize = 2_048;
/// A shorter sequence is not worth remembering.
const MIN_ELEMENTS: usize = 8;
/// The most elements that are remembered.
const MAX_ELEMENTS: usize = 1 << 18;
/// Longer names and elements are ignored, because all parts of a name are looked up.
const MAX_NAME_BYTES: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Lookahead {
    /// The elements of all sequences, one sequence after the other.
    elements: Vec<Bytes>,
    /// For each element, where the rest of its sequence is.
    successors: HashMap<Bytes, Range<usize>>,
    credit: usize,
}

impl Lookahead {
    /// Takes the reply to a call.
    pub(super) fn observe(&mut self, reply: &Reply) {
        self.credit += PREDICTIONS_PER_CALL;
        let mut strings = Vec::new();
        collect_strings(reply, &mut strings);
        self.remember(strings);
    }

    /// Takes a sequence that the script may iterate over.
    pub(super) fn remember(&mut self, mut sequence: Vec<Bytes>) {
        sequence.retain(|element| element.len() <= MAX_NAME_BYTES);
        sequence.truncate(MAX_ELEMENTS - self.elements.len());
        if sequence.len() < MIN_ELEMENTS {
            return;
        }
        let end = self.elements.len() + sequence.len();
        for element in sequence {
            self.elements.push(element.clone());
            self.successors.entry(element).or_insert(self.elements.len()..end);
        }
    }

    /// Returns the names that are likely to follow `name`.
    pub(super) fn predict(&mut self, name: &[u8]) -> Vec<Vec<u8>> {
        // The other half is for the loop's other keys.
        let n_names = (self.credit / 2).min(MAX_PREDICTIONS);
        let with = |part: &Range<usize>, text: &[u8]| {
            [&name[..part.start], text, &name[part.end..]].concat()
        };
        let names = if name.len() > MAX_NAME_BYTES {
            Vec::new()
        } else if let Some((part, successors)) = self.find_element(name) {
            successors.iter().take(n_names).map(|element| with(&part, element)).collect()
        } else if let Some((part, number)) = last_number(name) {
            let width = part.len();
            let numbers = (number..u64::MAX).skip(1).take(n_names);
            numbers.map(|next| with(&part, format!("{next:0width$}").as_bytes())).collect()
        } else {
            Vec::new()
        };
        self.credit -= names.len();
        names
    }

    /// Finds the longest part of a name that is a known element, and that element's successors.
    fn find_element(&self, name: &[u8]) -> Option<(Range<usize>, &[Bytes])> {
        let is_within_word = |pair: &[u8]| {
            pair.iter().all(u8::is_ascii_digit) || pair.iter().all(u8::is_ascii_alphabetic)
        };
        let inner = (1..).zip(name.windows(2)).filter(|(_, pair)| !is_within_word(pair));
        let bounds: Vec<_> = inner.map(|(at, _)| at).chain([0, name.len()]).collect();
        let parts = bounds.iter().flat_map(|start| bounds.iter().map(|end| *start..*end));
        let known = parts.filter(|part| !part.is_empty()).filter_map(|part| {
            let successors = self.successors.get(&name[part.clone()])?;
            Some((part, &self.elements[successors.clone()]))
        });
        known.max_by_key(|(part, _)| (part.len(), part.start))
    }
}

/// Appends the strings of a reply. Of a pair, such as a member and its score, it takes the first.
fn collect_strings(reply: &Reply, strings: &mut Vec<Bytes>) {
    match reply {
        Reply::Bulk(string) => strings.push(string.clone()),
        Reply::Array(elements) | Reply::Set(elements) => {
            elements.iter().for_each(|element| collect_strings(element, strings));
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            pairs.iter().for_each(|(first, _)| collect_strings(first, strings));
        }
        _ => {}
    }
}

fn last_number(name: &[u8]) -> Option<(Range<usize>, u64)> {
    let end = name.iter().rposition(u8::is_ascii_digit)? + 1;
    let start = name[..end].iter().rposition(|byte| !byte.is_ascii_digit()).map_or(0, |at| at + 1);
    Some((start..end, str::from_utf8(&name[start..end]).ok()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_continue_a_reply_or_a_counter() {
        let ids = "k7 a-1 zz 12 e f g h".split(' ').map(Reply::text).collect();
        let ids = Reply::Set(ids);
        for (name, expected) in [
            ("order:k7:lines", "order:a-1:lines order:zz:lines"),
            ("job12", "jobe jobf"),
            ("v2:row:0099:x", "v2:row:0100:x v2:row:0101:x"),
            ("h", ""),
            ("unknown", ""),
            (&u64::MAX.to_string(), ""),
            (&"1:".repeat(MAX_NAME_BYTES), ""),
        ] {
            let mut lookahead = Lookahead::default();
            lookahead.observe(&ids);
            assert_eq!(lookahead.predict(name.as_bytes()).join(&b' '), expected.as_bytes());
        }
    }

    #[test]
    fn memory_and_predictions_are_bounded() {
        let mut lookahead = Lookahead { credit: usize::MAX, ..Lookahead::default() };
        lookahead.remember(vec!["x".into(); MAX_ELEMENTS + 1]);
        assert_eq!(lookahead.elements.len(), MAX_ELEMENTS);
        assert_eq!(lookahead.predict(b"x").len(), MAX_PREDICTIONS);
    }
}
