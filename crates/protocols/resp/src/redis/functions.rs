//! Pure. Libraries of functions, the catalog that a cluster stores, and the references with which a
//! router tells a shard which function to run (ADR 48).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::publishing::mentions_publish;
use crate::Command;
use crate::refusal::Refusal;

/// Maximum size of a library's source.
pub const MAX_LIBRARY_BYTES: usize = 2 << 20;
/// Maximum size of an encoded [`Catalog`], which is little more than that of its sources.
pub const MAX_CATALOG_BYTES: usize = 4 << 20;
/// The flags of scripts and functions. Only the first has an effect in ringkv.
pub const SCRIPT_FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
/// The error for a call of an unknown function.
pub const NO_SUCH_FUNCTION: &str = "ERR Function not found";

/// The version of the encoding of a [`Catalog`].
const FORMAT: &[u8] = b"1";
/// The number of hexadecimal digits in a library's ID.
const ID_DIGITS: usize = 16;
/// Marks a reference to a library that contains this word. A router looks for it in a request to
/// decide whether the request must wait for earlier ones.
const PUBLISH: &[u8] = b"publish";

/// What a library has registered about one of its functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    /// The name, of ASCII letters, digits and underscores.
    pub name: String,
    /// The description, if one was given.
    pub description: Option<Bytes>,
    /// Bit `n` stands for element `n` of [`SCRIPT_FLAGS`].
    pub flags: u8,
}

impl Function {
    /// Whether the function has the flag `no-writes`.
    pub const fn is_read_only(&self) -> bool {
        self.flags & 1 != 0
    }

    /// The names of the function's flags.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        (0_u8..)
            .zip(SCRIPT_FLAGS)
            .filter(|(bit, _)| self.flags & (1 << *bit) != 0)
            .map(|(_, name)| name)
    }
}

/// One version of a library.
#[derive(Debug, PartialEq, Eq)]
pub struct Library {
    /// A random number that no other library or version has.
    pub id: u64,
    /// The name, of ASCII letters, digits and underscores.
    pub name: String,
    /// The source, including its shebang line.
    pub source: Bytes,
    /// The functions, by their names in lower case.
    functions: BTreeMap<Vec<u8>, Function>,
    may_publish: bool,
}

impl Library {
    /// Creates a library. The names of its functions must differ in more than case.
    pub fn new(id: u64, name: String, source: Bytes, functions: Vec<Function>) -> Self {
        let key = |function: &Function| function.name.to_ascii_lowercase().into_bytes();
        let functions = functions.into_iter().map(|it| (key(&it), it)).collect();
        let may_publish = mentions_publish(&source);
        Self { id, name, source, functions, may_publish }
    }

    /// The functions, in the order of their names.
    pub fn functions(&self) -> impl ExactSizeIterator<Item = &Function> {
        self.functions.values()
    }

    /// Looks up a function, ignoring case.
    pub fn function(&self, name: &[u8]) -> Option<&Function> {
        self.functions.get(&name.to_ascii_lowercase())
    }

    /// Encodes the library as a RESP array: its ID, name and source, and two strings for each
    /// function. The first is its name. The second is the byte of its flags, followed by `=` and
    /// the description if it has one.
    fn encode(&self) -> Bytes {
        let id = format!("{:0ID_DIGITS$x}", self.id);
        let mut words: Vec<Bytes> = vec![id.into(), self.name.clone().into(), self.source.clone()];
        for Function { name, description, flags } in self.functions() {
            let mut details = vec![*flags];
            details.extend(description.iter().flat_map(|text| b"=".iter().chain(text)));
            words.extend([Bytes::from(name.clone()), Bytes::from(details)]);
        }
        Command::new(&words).into_raw()
    }

    /// Decodes a library, which shares the memory of `encoded`. Returns `None` if it is malformed.
    pub fn decode(encoded: &Bytes) -> Option<Self> {
        let words = Command::from_frame(encoded)?;
        let text = |index| Some(str::from_utf8(words.arg(index)?).ok()?.to_owned());
        let functions = (3..words.len()).step_by(2).map(|index| {
            let details = words.arg_bytes(index + 1)?;
            let description = (details.len() > 1).then(|| details.slice(2..));
            Some(Function { name: text(index)?, description, flags: *details.first()? })
        });
        let functions = functions.collect::<Option<_>>()?;
        Some(Self::new(parse_id(words.arg(0)?)?, text(1)?, words.arg_bytes(2)?, functions))
    }
}

/// All libraries of a cluster. No two of their functions have the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    libraries: BTreeMap<String, Arc<Library>>,
    /// The library of each function, by the function's name in lower case.
    owners: BTreeMap<Vec<u8>, Arc<Library>>,
}

impl Catalog {
    /// An encoded catalog starts with a *stamp* of this many bytes, which tells it from all others.
    pub const STAMP_BYTES: usize = 16;

    /// The libraries, in the order of their names.
    pub fn libraries(&self) -> impl ExactSizeIterator<Item = &Arc<Library>> {
        self.libraries.values()
    }

    /// Looks up a library by its name.
    pub fn library(&self, name: &str) -> Option<&Arc<Library>> {
        self.libraries.get(name)
    }

    /// Looks up the library of a function, ignoring case.
    pub fn library_of(&self, function: &[u8]) -> Option<&Arc<Library>> {
        self.owners.get(&function.to_ascii_lowercase())
    }

    /// Adds a library.
    ///
    /// # Errors
    /// Returns the text of the error reply if its name or that of a function is taken.
    pub fn insert(&mut self, library: &Arc<Library>) -> Result<(), String> {
        if self.libraries.contains_key(&library.name) {
            return Err(format!("ERR Library {} already exists", library.name));
        }
        let mut functions = library.functions.iter();
        if let Some((_, taken)) = functions.find(|(key, _)| self.owners.contains_key(*key)) {
            return Err(format!("ERR Function {} already exists", taken.name));
        }
        self.owners.extend(library.functions.keys().map(|key| (key.clone(), Arc::clone(library))));
        self.libraries.insert(library.name.clone(), Arc::clone(library));
        Ok(())
    }

    /// Removes a library with its functions, and returns it.
    pub fn remove(&mut self, name: &str) -> Option<Arc<Library>> {
        let library = self.libraries.remove(name)?;
        library.functions.keys().for_each(|key| drop(self.owners.remove(key)));
        Some(library)
    }

    /// Encodes the catalog: the random `stamp`, then a RESP array of the format and the libraries.
    ///
    /// # Errors
    /// Returns the text of the error reply if the result exceeds [`MAX_CATALOG_BYTES`].
    pub fn encode(&self, stamp: [u8; Self::STAMP_BYTES]) -> Result<Bytes, String> {
        let libraries = self.libraries().map(|library| library.encode());
        let words: Vec<_> = [Bytes::from_static(FORMAT)].into_iter().chain(libraries).collect();
        let encoded = [&stamp[..], Command::new(&words).raw()].concat();
        if encoded.len() > MAX_CATALOG_BYTES {
            let reason = format!(
                "ERR all libraries together are limited to {MAX_CATALOG_BYTES} bytes; remove one \
                 with FUNCTION DELETE"
            );
            return Err(Refusal(reason).to_string());
        }
        Ok(encoded.into())
    }

    /// Decodes a catalog. Returns `None` if it is malformed, or of an unknown format.
    pub fn decode(encoded: &Bytes) -> Option<Self> {
        let words = Command::from_frame(&encoded.slice_ref(encoded.get(Self::STAMP_BYTES..)?))?;
        let mut catalog = (words.name() == FORMAT).then(Self::default)?;
        for index in 1..words.len() {
            catalog.insert(&Arc::new(Library::decode(&words.arg_bytes(index)?)?)).ok()?;
        }
        Some(catalog)
    }

    /// Replaces the name in a client's FCALL with a [`FunctionReference`], or with an empty string
    /// if there is no such function.
    pub fn bind(&self, call: &Command) -> Command {
        self.with_reference(call, call.arg(1).unwrap_or_default(), |_| false)
    }

    /// Binds a call anew, for a shard that lacks its library. The reference carries the library,
    /// unless its ID is already in `attached`.
    pub fn attach(&self, call: &Command, attached: &mut BTreeSet<u64>) -> Command {
        let name = FunctionReference::of(call).map_or(&[][..], |reference| reference.name);
        self.with_reference(call, name, |id| attached.insert(id))
    }

    fn with_reference(
        &self,
        call: &Command,
        name: &[u8],
        attaches: impl FnOnce(u64) -> bool,
    ) -> Command {
        let reference = self.library_of(name).map(|library| {
            let id = format!("@{:0ID_DIGITS$x}", library.id);
            let mark = if library.may_publish { PUBLISH } else { &[] };
            let encoded = if attaches(library.id) { library.encode() } else { Bytes::new() };
            [name, id.as_bytes(), mark, &encoded].concat()
        });
        let reference = reference.unwrap_or_default();
        let words = [call.name(), &reference].into_iter().chain(call.args().skip(2));
        Command::new(&words.collect::<Vec<_>>())
    }
}

/// The first argument of a router's FCALL: `NAME@ID`, then optionally `publish`, then optionally
/// the encoded library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FunctionReference<'a> {
    /// The function's name, as the client has spelled it.
    pub name: &'a [u8],
    /// The [`Library::id`].
    pub library_id: u64,
    /// The input for [`Library::decode`], or empty.
    pub library: &'a [u8],
}

impl<'a> FunctionReference<'a> {
    /// Parses the reference in a call. Returns `None` if the call has none.
    pub fn of(call: &'a Command) -> Option<Self> {
        let word = call.arg(1)?;
        let (name, rest) = word.split_at(word.iter().position(|byte| *byte == b'@')?);
        let (id, rest) = rest.get(1..)?.split_at_checked(ID_DIGITS)?;
        let library = rest.strip_prefix(PUBLISH).unwrap_or(rest);
        Some(Self { name, library_id: parse_id(id)?, library })
    }
}

/// Whether a command is FCALL or FCALL_RO.
pub fn is_function_call(command: &Command) -> bool {
    command.name_is("FCALL") || command.name_is("FCALL_RO")
}

fn parse_id(digits: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A catalog in format 1. Every later release must be able to read it.
    const FIXTURE: &[u8] = b"0123456789abcdef*2\r\n$1\r\n1\r\n$77\r\n\
        *7\r\n$16\r\n00000000000000ff\r\n$1\r\nl\r\n$7\r\nPUBLISH\r\n\
        $1\r\nF\r\n$3\r\n\x01=d\r\n$1\r\ng\r\n$1\r\n\0\r\n\r\n";

    fn function(name: &str) -> Function {
        Function { name: name.to_owned(), description: None, flags: 0 }
    }

    fn catalog() -> Catalog {
        let first = Function { description: Some("d".into()), flags: 1, ..function("F") };
        let library = Library::new(255, "l".into(), "PUBLISH".into(), vec![first, function("g")]);
        let mut catalog = Catalog::default();
        catalog.insert(&Arc::new(library)).unwrap();
        catalog
    }

    #[test]
    fn the_stored_format_is_stable() {
        assert_eq!(catalog().encode(*b"0123456789abcdef").unwrap(), FIXTURE);
        assert_eq!(Catalog::decode(&FIXTURE.into()), Some(catalog()));
        for length in 0..Catalog::STAMP_BYTES + 4 {
            assert_eq!(Catalog::decode(&Bytes::from_static(FIXTURE).slice(..length)), None);
        }
    }

    #[test]
    fn a_name_belongs_to_one_library() {
        let mut catalog = catalog();
        let other = Arc::new(Library::new(1, "m".into(), Bytes::new(), vec![function("f")]));
        assert_eq!(catalog.insert(&other), Err("ERR Function f already exists".to_owned()));
        assert!(catalog.library("m").is_none() && catalog.remove("l").is_some());
        assert_eq!((catalog.insert(&other), catalog.library_of(b"g")), (Ok(()), None));
    }

    #[test]
    fn the_size_of_a_catalog_is_limited() {
        let mut catalog = Catalog::default();
        for (name, fits) in [("a", true), ("b", false)] {
            let source = vec![0; MAX_LIBRARY_BYTES].into();
            catalog.insert(&Arc::new(Library::new(1, name.into(), source, Vec::new()))).unwrap();
            assert_eq!(catalog.encode([0; 16]).is_ok(), fits);
        }
    }

    #[test]
    fn a_request_carries_a_library_once() {
        let catalog = catalog();
        let bound = catalog.bind(&Command::new(&["FCALL", "f", "0"]));
        assert_eq!(bound, Command::new(&["FCALL", "f@00000000000000ffpublish", "0"]));
        let mut attached = BTreeSet::new();
        let first = catalog.attach(&bound, &mut attached);
        let encoded = Bytes::copy_from_slice(FunctionReference::of(&first).unwrap().library);
        assert_eq!(Library::decode(&encoded).map(Arc::new).as_ref(), catalog.library("l"));
        assert_eq!(catalog.attach(&bound, &mut attached), bound);
        assert_eq!(FunctionReference::of(&catalog.bind(&first)), None, "clients cannot send one");
    }
}
