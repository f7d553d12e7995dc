//! Pure. Fuzzes the data that clients pass to scripts, and the transactions that routers send to
//! shards.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use resp::redis::{Catalog, Reply};
use resp::{Command, CommandDecoder, Decoded, Limits};
use router_protocol::{exec, parse_exec};
use scripting::{Host, Interpreter, Script};

/// A script that passes the input to the Lua libraries. Where a function takes a format or pattern,
/// that is the input's first line, and the rest is the data.
const READERS: &str = "local all = ARGV[1] pcall(cmsgpack.unpack, all) pcall(cjson.decode, all) \
    local format, rest = string.match(all, '^([^\\n]*)\\n(.*)$') if format then \
    pcall(struct.unpack, format, rest) pcall(struct.pack, format, 1, rest, -2, rest) \
    pcall(string.find, rest, format) pcall(string.gsub, rest, format, format) end return 1";

/// A script host without keys: every command returns null.
struct EmptyHost;

impl Host for EmptyHost {
    fn call(&mut self, _: Command) -> Result<Reply, String> {
        Ok(Reply::Null)
    }
}

thread_local! {
    static SCRIPTS: RefCell<Option<Interpreter>> = const { RefCell::new(None) };
}

/// Checks that no input makes a library abort the script, except by exceeding a limit.
pub(crate) fn data(bytes: &[u8]) {
    libraries(bytes);
    SCRIPTS.with_borrow_mut(|scripts| {
        let scripts = scripts.get_or_insert_with(|| Interpreter::new().expect("an interpreter"));
        let text = Bytes::from_static(READERS.as_bytes());
        let script = Script { text: &text, keys: Vec::new(), arguments: vec![bytes] };
        let reply = scripts.run(&script, 100, &mut EmptyHost);
        // The input may exceed a limit, for example with a pattern that backtracks.
        assert!(reply.is_err() || reply == Ok(Reply::Integer(1)), "{reply:?}");
    });
}

/// Checks that a stored catalog survives a round trip, and that no shebang causes a panic.
fn libraries(bytes: &[u8]) {
    if let Some(catalog) = Catalog::decode(&Bytes::copy_from_slice(bytes))
        && let Ok(encoded) = catalog.encode([0; Catalog::STAMP_BYTES])
    {
        assert_eq!(Catalog::decode(&encoded), Some(catalog));
    }
    if let Some(line) = bytes.split(|byte| *byte == b'\n').next().filter(|it| it.starts_with(b"#!"))
    {
        let without_functions = [line, b"\n"].concat().into();
        assert!(scripting::load_libraries(vec![without_functions], || 0).is_err());
    }
}

/// Checks that any transaction that parses also survives a round trip.
pub(crate) fn transaction(bytes: &[u8]) {
    let decoded = CommandDecoder::new(Limits::default()).decode(&mut BytesMut::from(bytes));
    let Ok(Some(Decoded::Command(command))) = decoded else { return };
    let Some(read) = parse_exec(&command) else { return };
    let reparsed = parse_exec(&exec(&read)).expect("an encoded transaction can be parsed");
    assert_eq!(reparsed.watched, read.watched);
    let words = |commands: &[Command]| -> Vec<Vec<Vec<u8>>> {
        commands.iter().map(|command| command.args().map(<[u8]>::to_vec).collect()).collect()
    };
    assert_eq!(words(&reparsed.commands), words(&read.commands));
}
