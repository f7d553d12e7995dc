//! Pure. Reads an RDB file: a header, a sequence of records, and a checksum. Each record starts
//! with an opcode, or with the type of the key that follows.

use std::io::{self, Read};
use std::iter::FusedIterator;

use bytes::Bytes;

use crate::decode::Decoder;
use crate::error::{Error, ErrorKind};
use crate::format::{
    self, Dialect, Encoding, MAX_REDIS_VERSION, MAX_VALKEY_VERSION, VALKEY_VERSION,
};
use crate::functions::MAX_LIBRARY_BYTES;
use crate::input::Input;
use crate::item::{Entry, Item, Limits, SkipReason, Skipped};
use crate::split::Splitter;
use crate::template::Templates;
use crate::value::Value;
use crate::{bitmap, document, part, skip};

const HEADER_BYTES: usize = 9;
/// A tar archive starts with a file's name and attributes. Its magic number ends at this offset.
const TAR_MAGIC_END: usize = 262;
/// Files of earlier versions end without a checksum.
const MIN_CHECKSUM_VERSION: u16 = 5;
/// The length of the hexadecimal delimiter of diskless replication, which `redis-cli --rdb -`
/// leaves after the checksum.
const DELIMITER_BYTES: usize = 40;
/// More than the description of a slot migration with the most ranges of slots.
const MAX_MIGRATION_BYTES: usize = 1 << 20;

/// An iterator over the items of a file or fragment. It ends after the first error.
///
/// The checksum is at the end of a file, so no item can be trusted until the iterator has finished
/// without an error. A checksum of zero, as written with `rdbchecksum no`, is not checked.
///
/// Small keys and values are slices of the input, which is read in blocks of 32 KiB. Copy them if
/// only a few are kept for long.
pub struct Reader<S> {
    input: Input<S>,
    limits: Limits,
    state: State,
    dialect: Dialect,
    /// 0 until a header has been read.
    version: u16,
    database: u32,
    collection: Option<Collection>,
    templates: Templates,
}

/// A collection that is being read.
struct Collection {
    key: Bytes,
    decoder: Decoder,
    splitter: Splitter,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Header,
    File { has_checksum: bool },
    Fragment,
    Finished,
}

/// What the records before a key said about it.
#[derive(Default, PartialEq, Eq)]
struct Attributes {
    expiry_ms: Option<u64>,
    unsupported: Option<SkipReason>,
}

impl Reader<io::Empty> {
    /// Reads a file that is in memory, without copying its uncompressed strings.
    pub fn from_bytes(file: Bytes, limits: Limits) -> Self {
        Self::start(Input::from_bytes(file), limits, State::Header)
    }

    /// Reads a [`Fragment`](crate::Fragment), or several concatenated ones, without copying.
    pub fn from_fragment(fragment: Bytes, limits: Limits) -> Self {
        Self::start(Input::from_bytes(fragment), limits, State::Fragment)
    }
}

impl<S: Read> Reader<S> {
    /// Reads a file from `source`, which needs no buffering. The first item reports a bad header.
    pub fn new(source: S, limits: Limits) -> Self {
        Self::start(Input::new(source), limits, State::Header)
    }

    fn start(input: Input<S>, limits: Limits, state: State) -> Self {
        let (dialect, templates) = (Dialect::Redis, Templates::default());
        Self { input, limits, state, dialect, version: 0, database: 0, collection: None, templates }
    }

    /// The number of bytes that have been decoded.
    pub fn position(&self) -> u64 {
        self.input.position()
    }

    /// The version in the header, once that has been read, if it is newer than any that ringkv
    /// knows. Such a file is read up to its first unknown type or opcode, which is an error.
    pub fn newer_version(&self) -> Option<u16> {
        let latest = match self.dialect {
            Dialect::Redis => MAX_REDIS_VERSION,
            Dialect::Valkey => MAX_VALKEY_VERSION,
        };
        (self.version > latest).then_some(self.version)
    }

    fn next_item(&mut self) -> Result<Option<Item>, Error> {
        if self.state == State::Header {
            let header = self.input.at_most(HEADER_BYTES)?;
            let mut parsed = parse_header(&header);
            if matches!(parsed, Err(ErrorKind::NotRdb))
                && self.input.at_most(TAR_MAGIC_END - HEADER_BYTES)?.ends_with(b"ustar")
            {
                parsed = Err(ErrorKind::Archive("tar -xf"));
            }
            let (dialect, version) = parsed.map_err(|kind| Error { offset: 0, kind })?;
            self.dialect = dialect;
            self.version = version;
            self.state = State::File { has_checksum: version >= MIN_CHECKSUM_VERSION };
        }
        let mut attributes = Attributes::default();
        loop {
            if let Some(item) = self.continue_collection()? {
                return Ok(Some(item));
            }
            let may_end = self.state == State::Fragment && attributes == Attributes::default();
            if may_end && !self.input.has_more()? {
                return Ok(None);
            }
            let item = match (self.input.byte()?, self.state) {
                (format::END, State::File { has_checksum }) => {
                    return self.check_end(has_checksum).map(|()| None);
                }
                (opcode, _) => self.record(opcode, &mut attributes)?,
            };
            if item.is_some() {
                return Ok(item);
            }
        }
    }

    /// Consumes the record that starts with `opcode`.
    fn record(&mut self, opcode: u8, attributes: &mut Attributes) -> Result<Option<Item>, Error> {
        let input = &mut self.input;
        match opcode {
            format::SELECT_DATABASE => {
                let database = u32::try_from(input.length()?);
                self.database = database.map_err(|_| input.corrupt("invalid database number"))?;
            }
            format::EXPIRY_MS => attributes.expiry_ms = expiry(i64::from_le_bytes(input.array()?)),
            format::EXPIRY_SECONDS => {
                attributes.expiry_ms = expiry(i64::from(i32::from_le_bytes(input.array()?)) * 1000);
            }
            format::FREQUENCY => input.skip(1)?,
            format::IDLE => input.skip_lengths(1)?,
            format::RESIZE_DATABASE => input.skip_lengths(2)?,
            format::SLOT_INFO => input.skip_lengths(3)?,
            format::KEY_METADATA if self.dialect == Dialect::Valkey => {
                return Err(input.error(ErrorKind::SlotMigration));
            }
            format::KEY_METADATA => {
                skip::key_metadata(input)?;
                attributes.unsupported = Some(SkipReason::KeyMetadata);
            }
            format::NO_EVICTION if self.dialect == Dialect::Redis => {
                attributes.unsupported = Some(SkipReason::NoEviction);
            }
            format::HASH_TEMPLATE if self.dialect == Dialect::Valkey => {
                return Err(input.error(ErrorKind::InlineCommands));
            }
            format::HASH_TEMPLATE => self.templates.add(input)?,
            format::AUX => return self.aux_field(),
            format::FUNCTION => {
                let header = input.string_header()?;
                if header.length() <= MAX_LIBRARY_BYTES {
                    return Ok(Some(Item::Library(input.string_body(header)?)));
                }
                let code = input.preview(header)?;
                return Ok(Some(self.skipped(library_name(&code), SkipReason::Function)));
            }
            format::MODULE_AUX => {
                let name = module_type_name(input.length()?);
                let reason = match &name {
                    b"ft_index0" => SkipReason::SearchIndexes,
                    _ => SkipReason::ModuleData,
                };
                return Ok(skip::module_section(input)?.then(|| self.skipped(&name, reason)));
            }
            number => return self.key(number, &std::mem::take(attributes)),
        }
        Ok(None)
    }

    fn key(&mut self, type_number: u8, attributes: &Attributes) -> Result<Option<Item>, Error> {
        let encoding = Encoding::of(type_number, self.dialect);
        let encoding =
            encoding.ok_or_else(|| self.input.error(ErrorKind::UnknownType(type_number)))?;
        let (header, limit) = (self.input.string_header()?, self.limits.key_bytes);
        let (key, reason) = if header.length() > limit {
            (self.input.preview(header)?, Some(SkipReason::KeyTooLarge { limit }))
        } else {
            (self.input.string_body(header)?, attributes.unsupported)
        };
        let (database, expiry_ms) = (self.database, attributes.expiry_ms);
        let entry = |value| Entry { database, key: key.clone(), expiry_ms, value };
        let (input, limit) = (&mut self.input, self.limits.string_bytes);
        let string_limit = if reason.is_none() { limit } else { 0 };
        let string =
            |it: Option<_>| it.map(Value::String).ok_or(SkipReason::StringTooLarge { limit });
        let begin = |mut decoder: Decoder| {
            decoder.strings.skipped = reason.or(decoder.strings.skipped);
            let splitter = Splitter::new(entry(decoder.shape.empty()), self.limits.part_bytes);
            self.collection = Some(Collection { key: key.clone(), decoder, splitter });
            None
        };
        let other_type = |name| Err(SkipReason::OtherType(name));
        let value = match encoding {
            Encoding::String => string(input.string(string_limit)?),
            Encoding::Bitmap => string(bitmap::read(input, string_limit)?),
            Encoding::Collection(shape, container) => {
                return Decoder::start(input, shape, container, limit).map(begin);
            }
            Encoding::TemplateHash { is_packed, is_shared } => {
                let shared = is_shared.then_some(&self.templates);
                return Decoder::start_template(input, is_packed, shared, limit).map(begin);
            }
            Encoding::Array => skip::array(input).map(|()| other_type("array"))?,
            Encoding::PathHash => skip::path_hash(input).map(|()| other_type("pathhash"))?,
            Encoding::Module => document::read(input, limit)?,
        };
        Ok(Some(match reason.map_or(value, Err) {
            Ok(value) => Item::Entry(Entry { database, key, expiry_ms, value }),
            Err(reason) => self.skipped(&key, reason),
        }))
    }

    /// Returns the next item of the current collection, if there is one. A collection without
    /// elements does not exist. Redis ignores it too.
    fn continue_collection(&mut self) -> Result<Option<Item>, Error> {
        let Some(mut collection) = self.collection.take() else { return Ok(None) };
        let Collection { key, decoder, splitter } = &mut collection;
        let mut has_more = true;
        while has_more && decoder.strings.skipped.is_none() {
            if let Some(part) = splitter.take_part() {
                self.collection = Some(collection);
                return Ok(Some(Item::Part(part)));
            }
            has_more = decoder.next(&mut self.input, splitter.value_mut())?;
        }
        if let Some(reason) = decoder.strings.skipped {
            if has_more {
                decoder.discard(&mut self.input)?;
            }
            return Ok(Some(self.skipped(key, reason)));
        }
        match collection.splitter.finish() {
            Some(Item::Entry(entry)) if entry.value.has_duplicates() => {
                Err(self.input.corrupt("duplicate element"))
            }
            item => Ok(item),
        }
    }

    fn aux_field(&mut self) -> Result<Option<Item>, Error> {
        let header = self.input.string_header()?;
        match &self.input.preview(header)?[..] {
            format::SCRIPT_FIELD => {
                let limit = self.limits.string_bytes;
                return Ok(Some(match self.input.string(limit)? {
                    Some(script) => Item::Script(script),
                    None => self.skipped(b"", SkipReason::ScriptTooLarge { limit }),
                }));
            }
            format::PART_FIELD => {
                let bytes = self.input.string(part::max_bytes(&self.limits))?;
                let bytes = bytes.ok_or_else(|| self.input.corrupt("oversized part"))?;
                let part = part::decode_with_key(bytes, &self.limits);
                return part.map(|it| Some(Item::Part(it))).map_err(|it| self.input.error(it.kind));
            }
            // The base of an AOF lacks the writes since its last rewrite.
            b"aof-base" | b"aof-preamble" => {
                if self.input.string(1)?.is_some_and(|flag| flag == "1") {
                    return Err(self.input.error(ErrorKind::AppendOnly));
                }
            }
            // The fourth word says whether the server receives the slots or sends them.
            b"cluster-asm-task" => {
                let task = self.input.string(MAX_MIGRATION_BYTES)?.unwrap_or_default();
                if task.split(|byte| *byte == b':').nth(3) == Some(b"import") {
                    return Err(self.input.error(ErrorKind::SlotMigration));
                }
            }
            _ => self.input.skip_string()?,
        }
        Ok(None)
    }

    /// Copies `key`, so that a list of skipped keys does not keep the input in memory.
    fn skipped(&self, key: &[u8], reason: SkipReason) -> Item {
        Item::Skipped(Skipped { database: self.database, key: Bytes::copy_from_slice(key), reason })
    }

    fn check_end(&mut self, has_checksum: bool) -> Result<(), Error> {
        if has_checksum {
            let computed = self.input.checksum();
            let stored = u64::from_le_bytes(self.input.array()?);
            if stored != 0 && stored != computed {
                return Err(self.input.error(ErrorKind::Checksum));
            }
        }
        let offset = self.input.position();
        let rest = self.input.at_most(DELIMITER_BYTES + 1)?;
        let is_delimiter = rest.len() == DELIMITER_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if rest.is_empty() || is_delimiter {
            return Ok(());
        }
        Err(Error { offset, kind: ErrorKind::Corrupt("data after the end of the file") })
    }
}

impl<S: Read> Iterator for Reader<S> {
    type Item = Result<Item, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.state == State::Finished {
            return None;
        }
        let result = self.next_item();
        if !matches!(result, Ok(Some(_))) {
            self.state = State::Finished;
        }
        result.transpose()
    }
}

impl<S: Read> FusedIterator for Reader<S> {}

/// Returns the dialect and version, or says what kind of file this is instead.
fn parse_header(header: &[u8]) -> Result<(Dialect, u16), ErrorKind> {
    let (dialect, digits, oldest) = match header {
        [0x1f, 0x8b, ..] => return Err(ErrorKind::Compressed("gzip")),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => return Err(ErrorKind::Compressed("zstd")),
        [b'B', b'Z', b'h', ..] => return Err(ErrorKind::Compressed("bzip2")),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => return Err(ErrorKind::Compressed("xz")),
        [0x04, 0x22, 0x4d, 0x18, ..] => return Err(ErrorKind::Compressed("lz4")),
        [b'V', b'C', b'S', 1, 1, ..] => return Err(ErrorKind::CompressedByValkey("lz4")),
        [b'V', b'C', b'S', 1, 2, ..] => return Err(ErrorKind::CompressedByValkey("zstd")),
        [b'P', b'K', 3, 4, ..] => return Err(ErrorKind::Archive("unzip")),
        // A command, a timestamp annotation, or the first line of a manifest.
        [b'*', b'0'..=b'9', ..] | [b'#', b'T', b'S', ..] | [b'f', b'i', b'l', b'e', b' ', ..] => {
            return Err(ErrorKind::AppendOnly);
        }
        _ if header.len() < HEADER_BYTES => return Err(ErrorKind::Truncated),
        [b'R', b'E', b'D', b'I', b'S', digits @ ..] => (Dialect::Redis, digits, 1),
        [b'V', b'A', b'L', b'K', b'E', b'Y', digits @ ..] => {
            (Dialect::Valkey, digits, VALKEY_VERSION)
        }
        _ => return Err(ErrorKind::NotRdb),
    };
    let version = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    let version = version.filter(|version: &u16| *version >= oldest).ok_or(ErrorKind::NotRdb)?;
    Ok((dialect, version))
}

/// Converts a signed expiry, where -1 means none and any other negative time has passed.
fn expiry(unix_ms: i64) -> Option<u64> {
    (unix_ms != -1).then(|| u64::try_from(unix_ms).unwrap_or(0))
}

/// Returns the name in a function library's first line, `#!lua name=NAME`.
pub fn library_name(code: &[u8]) -> &[u8] {
    let mut words = code.split(u8::is_ascii_whitespace);
    words.find_map(|word| word.strip_prefix(b"name=")).unwrap_or_default()
}

/// Decodes the ID of a module type: nine characters of 6 bits each, then a 10-bit version.
fn module_type_name(id: u64) -> [u8; 9] {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    std::array::from_fn(|index| ALPHABET[(id >> (58 - 6 * index) & 63) as usize])
}
