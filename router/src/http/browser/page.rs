//! Pure. The command that reads a page of a value, and the JSON form of its reply.

use std::fmt;

use bytes::Bytes;
use resp::redis::{DataType, script_sha};
use resp::{Command, Value};
use serde_json::{Value as Json, json};

use super::data;
use super::error::{BrowseError, array, labeled_array, string};

/// The maximum number of elements on a page, and of fields that are shown for a stream's entry.
const MAX_ITEMS: usize = 100;
/// The maximum size of the data on a page, before it is encoded.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// How much a page shows of a string, a document or one element.
const MAX_ELEMENT_BYTES: usize = 256 << 10;
/// How many elements a search examines for each one that fits on its page.
const SEARCH_FACTOR: usize = 10;

/// Where a page starts: an offset or index, or the two parts of a stream's ID. In a scan, it is
/// the scan's cursor and the number of members to skip, since a scan may ignore its COUNT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor(u64, u64);

impl Cursor {
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let (first, second) = text.split_once('-').unwrap_or((text, "0"));
        Some(Self(first.parse().ok()?, second.parse().ok()?))
    }

    /// The ID that follows this one in a stream.
    fn successor(self) -> Option<Self> {
        match self.1.checked_add(1) {
            Some(sequence) => Some(Self(self.0, sequence)),
            None => self.0.checked_add(1).map(|time| Self(time, 0)),
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self(first, 0) => write!(f, "{first}"),
            Self(first, second) => write!(f, "{first}-{second}"),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct PageRequest<'a> {
    kind: DataType,
    cursor: Cursor,
    /// The length of the whole value. For a document, only the reply tells it.
    length: u64,
    /// The number of items on the page.
    count: usize,
    /// What the elements must contain. It applies to a hash's fields, and to both the fields and
    /// the values of a stream's entries.
    text: Option<&'a str>,
}

/// Where to find the whole of a truncated element: its page, and its digest. An index would name
/// another element once the collection has changed, and the members of a set have none.
pub(super) struct Source {
    cursor: Cursor,
    count: usize,
    digest: String,
}

impl Source {
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let (cursor, rest) = str::from_utf8(text).ok()?.split_once('.')?;
        let (count, digest) = rest.split_once('.')?;
        Some(Self {
            cursor: Cursor::parse(cursor.as_bytes())?,
            count: count.parse().ok().filter(|count| (1..=MAX_ITEMS).contains(count))?,
            digest: digest.to_owned(),
        })
    }

    /// The request that reads the page again.
    pub(super) const fn request(&self, kind: DataType) -> PageRequest<'static> {
        let Self { cursor, count, .. } = *self;
        PageRequest { kind, cursor, length: u64::MAX / 4, count, text: None }
    }

    /// Finds the element anywhere in the reply to that request.
    pub(super) fn find<'r>(&self, reply: &'r Value) -> Option<&'r Bytes> {
        match reply.as_slice() {
            Some(parts) => parts.iter().find_map(|part| self.find(part)),
            None => reply.as_bytes().filter(|bytes| script_sha(bytes) == self.digest),
        }
    }
}

#[derive(Default)]
pub(super) struct Page {
    pub(super) items: Vec<Json>,
    /// For a hash, the whole name of each item's field.
    pub(super) fields: Vec<Bytes>,
    pub(super) next: Option<Cursor>,
    /// For a document, the size of its whole text in bytes.
    pub(super) length: Option<u64>,
}

impl<'a> PageRequest<'a> {
    /// Asks for as many elements as should fit on a page, given the value's estimated size.
    pub(super) fn new(kind: DataType, cursor: Cursor, length: u64, n_bytes: Option<u64>) -> Self {
        let n_fitting = match n_bytes.filter(|_| kind.is_collection()) {
            Some(n_bytes) => length.saturating_mul(MAX_PAGE_BYTES as u64) / n_bytes.max(1),
            None => 1,
        };
        let count = n_fitting.clamp(1, MAX_ITEMS as u64) as usize;
        Self { kind, cursor, length, count, text: None }
    }

    /// Asks only for the elements that contain `text`. Only a collection has elements.
    pub(super) fn containing(self, text: Option<&'a str>) -> Self {
        Self { text, ..self }
    }

    fn n_examined(self) -> usize {
        if self.text.is_some() { self.count * SEARCH_FACTOR } else { self.count }
    }

    /// Whether the shard reads the page with a scan, and so applies the search itself.
    fn is_scan(self) -> bool {
        matches!(self.kind, DataType::Set | DataType::Hash)
            || (self.kind == DataType::SortedSet && self.text.is_some())
    }

    /// Whether the search finds any of these strings. Unlike a glob, this takes linear time.
    fn finds(self, strings: &[Value]) -> bool {
        let Some(text) = self.text else { return true };
        let mut strings = strings.iter().filter_map(Value::as_bytes);
        strings.any(|bytes| String::from_utf8_lossy(bytes).contains(text))
    }

    /// The request to try if the elements are far larger than estimated.
    pub(super) fn smaller(self) -> Option<Self> {
        (self.count > 1).then_some(Self { count: self.count.div_ceil(10), ..self })
    }

    /// The first offset or index, in a string, list or sorted set.
    fn start(self) -> u64 {
        self.cursor.0.min(self.length)
    }

    pub(super) fn command(self, key: &[u8]) -> Command {
        let cursor = self.cursor;
        let count = self.n_examined();
        let start = self.start();
        let last = start + count as u64 - 1;
        let (name, options) = match self.kind {
            // The extra byte shows whether the string goes on.
            DataType::String => {
                ("GETRANGE", format!("{start} {}", start + MAX_ELEMENT_BYTES as u64))
            }
            DataType::List => ("LRANGE", format!("{start} {last}")),
            DataType::SortedSet if self.is_scan() => {
                ("ZSCAN", format!("{} COUNT {count}", cursor.0))
            }
            DataType::SortedSet => ("ZRANGE", format!("{start} {last} WITHSCORES")),
            DataType::Set => ("SSCAN", format!("{} COUNT {count}", cursor.0)),
            DataType::Hash => ("HSCAN", format!("{} COUNT {count}", cursor.0)),
            DataType::Stream => ("XRANGE", format!("{cursor} + COUNT {count}")),
            // Unlike JSON.GET, this works while the JSON commands are turned off.
            DataType::Json => ("DUMP", String::new()),
        };
        let pattern = self.text.filter(|_| self.is_scan()).map(|text| {
            let escaped: Vec<u8> = text.bytes().flat_map(|byte| [b'\\', byte]).collect();
            [b"*".as_slice(), escaped.as_slice(), b"*".as_slice()].concat()
        });
        let mut args = vec![name.as_bytes(), key];
        args.extend(options.split_whitespace().map(str::as_bytes));
        if let Some(pattern) = &pattern {
            args.extend([b"MATCH".as_slice(), pattern.as_slice()]);
        }
        Command::new(&args)
    }

    /// Reads the reply to [`Self::command`].
    pub(super) fn parse(self, reply: &Value) -> Result<Page, BrowseError> {
        match self.kind {
            DataType::String => Ok(self.text_page(string(reply)?)),
            DataType::Json => {
                let text = document(reply)?;
                let request = Self { length: text.len() as u64, ..self };
                let rest = text.get(request.start() as usize..).unwrap_or_default();
                Ok(Page { length: Some(request.length), ..request.text_page(rest) })
            }
            DataType::List => self.parse_range(reply, 1),
            DataType::SortedSet if self.is_scan() => self.parse_scan(reply, 2),
            DataType::SortedSet => self.parse_range(reply, 2),
            DataType::Set => self.parse_scan(reply, 1),
            DataType::Hash => self.parse_scan(reply, 2),
            DataType::Stream => self.parse_entries(reply),
        }
    }

    /// Represents one string of a collection, with its [`Source`] if it is truncated.
    fn element(self, reply: &Value, limit: usize) -> Result<Json, BrowseError> {
        let bytes = string(reply)?;
        let mut data = data::value(bytes, limit);
        if bytes.len() > limit {
            data["source"] = format!("{}.{}.{}", self.cursor, self.count, script_sha(bytes)).into();
        }
        Ok(data)
    }

    /// Represents a member of a set, or a field with its value.
    fn member(self, strings: &[Value], limit: usize) -> Result<Json, BrowseError> {
        let show = |reply| self.element(reply, limit);
        match strings {
            [value] => Ok(json!({ "value": show(value)? })),
            [field, value] => Ok(json!({ "field": show(field)?, "value": show(value)? })),
            _ => Err(BrowseError::UnexpectedReply),
        }
    }

    /// Shows the start of `rest`, which is the text from the cursor on.
    fn text_page(self, rest: &[u8]) -> Page {
        let part = data::truncate(rest, MAX_ELEMENT_BYTES);
        let value = data::value(part, MAX_ELEMENT_BYTES);
        let items = vec![json!({ "offset": self.start(), "value": value })];
        Page { items, next: self.after(part.len()), ..Page::default() }
    }

    fn after(self, n_read: usize) -> Option<Cursor> {
        let next = self.start() + n_read as u64;
        (n_read > 0 && next < self.length).then_some(Cursor(next, 0))
    }

    /// Each element takes `width` strings of the reply.
    fn parse_range(self, reply: &Value, width: usize) -> Result<Page, BrowseError> {
        let strings = array(reply)?;
        let found = strings.chunks(width).enumerate().filter(|(_, element)| self.finds(element));
        let (positions, shown): (Vec<usize>, Vec<&[Value]>) = found.take(self.count).unzip();
        let n_read = match positions.last() {
            Some(last) if positions.len() == self.count => last + 1,
            _ => strings.len() / width,
        };
        let limit = element_limit(&shown);
        let mut items = Vec::new();
        for (position, element) in positions.into_iter().zip(shown) {
            let index = self.start() + position as u64;
            let [value, rest @ ..] = element else { continue };
            let mut item = json!({ "index": index, "value": self.element(value, limit)? });
            if let [score] = rest {
                item["score"] = String::from_utf8_lossy(string(score)?).into();
            }
            items.push(item);
        }
        Ok(Page { next: self.after(n_read), items, ..Page::default() })
    }

    fn parse_scan(self, reply: &Value, width: usize) -> Result<Page, BrowseError> {
        let (cursor, strings) = labeled_array(reply)?;
        let cursor = Cursor::parse(cursor).ok_or(BrowseError::UnexpectedReply)?;
        let n_skipped = usize::try_from(self.cursor.1).unwrap_or(usize::MAX);
        let rest = strings.get(n_skipped.saturating_mul(width)..).unwrap_or_default();
        let shown = rest.get(..self.count * width).unwrap_or(rest);
        let next = if shown.len() < rest.len() {
            Some(Cursor(self.cursor.0, self.cursor.1 + self.count as u64))
        } else {
            Some(cursor).filter(|it| it.0 != 0)
        };
        let limit = element_limit(&[shown]);
        let mut page = Page { next, ..Page::default() };
        for element in shown.chunks(width) {
            let item = match (self.kind, element) {
                (DataType::SortedSet, [value, score]) => {
                    let score = String::from_utf8_lossy(string(score)?);
                    json!({ "value": self.element(value, limit)?, "score": score })
                }
                (_, [field, _]) => {
                    page.fields.push(string(field)?.clone());
                    self.member(element, limit)?
                }
                _ => self.member(element, limit)?,
            };
            page.items.push(item);
        }
        Ok(page)
    }

    fn parse_entries(self, reply: &Value) -> Result<Page, BrowseError> {
        let examined = array(reply)?.iter().map(labeled_array).collect::<Result<Vec<_>, _>>()?;
        let found = examined.iter().copied().filter(|(_, all)| self.finds(all));
        let entries: Vec<_> = found.take(self.count).collect();
        let shown: Vec<&[Value]> =
            entries.iter().map(|&(_, all)| all.get(..2 * MAX_ITEMS).unwrap_or(all)).collect();
        let limit = element_limit(&shown);
        let mut items = Vec::new();
        for ((id, all), shown) in entries.iter().zip(shown) {
            let fields = shown.chunks(2).map(|pair| self.member(pair, limit));
            let fields = fields.collect::<Result<Vec<_>, _>>()?;
            let id = String::from_utf8_lossy(id);
            items.push(json!({ "id": id, "fields": fields, "field_count": all.len() / 2 }));
        }
        let last = if entries.len() == self.count {
            entries.last()
        } else {
            examined.last().filter(|_| examined.len() == self.n_examined())
        };
        let last = last.filter(|_| self.length > self.count as u64);
        let next = last.and_then(|(id, _)| Cursor::parse(id)?.successor());
        Ok(Page { items, next, ..Page::default() })
    }
}

/// Takes the text of a document out of the reply to DUMP.
pub(super) fn document(reply: &Value) -> Result<Bytes, BrowseError> {
    if reply.is_null() {
        return Err(BrowseError::NoSuchKey);
    }
    let limits = rdb::Limits { string_bytes: resp::MAX_BULK_BYTES, ..rdb::Limits::default() };
    match rdb::payload::decode_start(string(reply)?, &limits) {
        Ok((rdb::Value::Json(text), _)) => Ok(text),
        _ => Err(BrowseError::UnexpectedReply),
    }
}

/// How many bytes of each string to show, so that all of them fit on a page.
fn element_limit(arrays: &[&[Value]]) -> usize {
    let sizes = arrays.iter().copied().flatten().filter_map(Value::as_bytes).map(Bytes::len);
    let mut limit = MAX_ELEMENT_BYTES;
    while sizes.clone().map(|size| size.min(limit)).sum::<usize>() > MAX_PAGE_BYTES {
        limit /= 2;
    }
    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(count: usize, n_bytes: usize) -> Value {
        Value::Array(Some(vec![Value::Bulk(Some(vec![b'x'; n_bytes].into())); count]))
    }

    fn request(kind: DataType, n_bytes: u64) -> PageRequest<'static> {
        PageRequest::new(kind, Cursor::default(), 1_000, Some(n_bytes))
    }

    #[test]
    fn larger_elements_make_shorter_pages() {
        let counts = |n_bytes| {
            let tries =
                std::iter::successors(Some(request(DataType::List, n_bytes)), |it| it.smaller());
            tries.map(|it| it.count).collect::<Vec<_>>()
        };
        assert_eq!(counts(1), [MAX_ITEMS, 10, 1]);
        assert_eq!(counts(250 * MAX_PAGE_BYTES as u64), [4, 1]);
        assert_eq!(counts(u64::MAX), [1]);
    }

    #[test]
    fn elements_are_truncated_to_fit_the_page() {
        for (count, expected) in [(1, MAX_ELEMENT_BYTES), (64, MAX_PAGE_BYTES / 64)] {
            let page = request(DataType::List, 1).parse(&strings(count, MAX_PAGE_BYTES)).unwrap();
            assert_eq!(page.items[0]["value"]["text"].as_str().unwrap().len(), expected);
        }
    }

    #[test]
    fn an_entry_shows_a_limited_number_of_fields() {
        let entry = vec![Value::Bulk(Some("1-1".into())), strings(2 * MAX_ITEMS + 2, 1)];
        let reply = Value::Array(Some(vec![Value::Array(Some(entry))]));
        let page = request(DataType::Stream, 1).parse(&reply).unwrap();
        assert_eq!(page.items[0]["fields"].as_array().unwrap().len(), MAX_ITEMS);
        assert_eq!(page.items[0]["field_count"], MAX_ITEMS + 1);
    }

    #[test]
    fn the_last_ids_of_a_stream_do_not_overflow() {
        assert_eq!(Cursor(1, u64::MAX).successor(), Some(Cursor(2, 0)));
        assert_eq!(Cursor(u64::MAX, u64::MAX).successor(), None);
    }
}
