//! Pure. The commands that ringkv knows: how many arguments each takes, where its keys are, and
//! what kind it is. Nodes and routers decide from this one table.

mod missing;
mod table;

pub use missing::missing_feature;
pub use table::{COMMANDS, Id};

use crate::Command;
use crate::number::parse_integer;

/// One command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandSpec {
    /// Which one, for a `match`.
    pub id: Id,
    /// Its name in lower case.
    pub name: &'static str,
    /// The number of words, name included; negative: at least that many.
    pub arity: i32,
    /// Where the keys are.
    pub keys: Keys,
    /// What it does, coarsely.
    pub kind: Kind,
    /// How it goes where its keys live on several servers.
    pub spread: Spread,
    /// The Redis version that brought it.
    pub since: &'static str,
    /// One line for `COMMAND DOCS`.
    pub summary: &'static str,
    /// What follows its name. `[a]` may be left out, of `(a|b)` one is given, and what ends in
    /// `...` may come several times. A word in capitals stands for itself.
    pub syntax: &'static str,
}

/// The places of the keys among the words of a command (the name is word 0).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The first key; 0: no keys.
    pub first: usize,
    /// The last key; negative counts from the end, -1 is the last word. 0: the word before the
    /// first key says how many there are.
    pub last: i32,
    /// From key to key.
    pub step: usize,
}

/// What a command does, coarsely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// About the connection; answered by whom the client is connected to.
    Connection,
    /// About the server; answered by whom the client is connected to.
    Server,
    /// Reads its keys.
    Read,
    /// Reads and writes its keys.
    Write,
    /// About all keys of the cluster: goes range by range.
    Range,
    /// Between routers and nodes; a router takes none of them from a client.
    Node,
}

/// How the answers for the keys of one command make one answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// One key, or none: nothing to spread.
    One,
    /// An array with one element a key, in order.
    Elements,
    /// `OK` from each.
    Ok,
    /// The sum of the numbers.
    Sum,
    /// The keys have to be equal, as different keys may live apart.
    Together,
    /// The versions of the keys, which whoever the client is connected to keeps for EXEC.
    Versions,
}

/// The longest key that servers store.
pub const MAX_KEY_BYTES: usize = 65_519;

/// Whether a key can be stored.
///
/// # Errors
/// The text of the error reply.
#[inline]
pub fn check_key_length(key: &[u8]) -> Result<(), String> {
    #[cold]
    fn too_long(length: usize) -> String {
        format!(
            "ERR key of {length} bytes is over the limit of {MAX_KEY_BYTES} bytes; use a shorter \
             key, such as a hash of this one"
        )
    }
    if key.len() <= MAX_KEY_BYTES { Ok(()) } else { Err(too_long(key.len())) }
}

impl CommandSpec {
    /// Whether every key of a command can be stored.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn check_keys(&self, command: &Command) -> Result<(), String> {
        let mut keys = self.key_places(command).filter_map(|place| command.arg(place));
        keys.try_for_each(check_key_length)
    }

    /// Whether a command of so many words, name included, may be this one.
    pub fn takes(&self, words: usize) -> bool {
        let in_pairs = self.keys.step != 2 || words % 2 == 1;
        in_pairs && self.has_arity(words)
    }

    /// Whether it runs a script.
    pub const fn is_script(&self) -> bool {
        matches!(self.id, Id::Eval | Id::EvalRo | Id::EvalSha | Id::EvalShaRo)
    }

    /// Whether its first argument is the one key that it uses.
    pub fn has_one_key(&self) -> bool {
        self.keys.first == 1 && self.keys.last == 1 && self.id != Id::Move
    }

    /// Whether so many words, name included, are enough and not too many; whether they come in
    /// pairs where they have to is not looked at.
    pub fn has_arity(&self, words: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { words >= arity } else { words == arity }
    }

    /// The places of the keys in a command.
    pub fn key_places(&self, command: &Command) -> impl Iterator<Item = usize> + use<> {
        let Keys { first, last, step } = self.keys;
        let words = command.len();
        let end = match usize::try_from(last) {
            Ok(0) if first > 0 => {
                let count = command.arg(first - 1).and_then(parse_integer);
                let count = count.and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
                first.saturating_add(count).min(words)
            }
            Ok(last) => last.saturating_add(1).min(words),
            Err(_) => (words + 1).saturating_sub(last.unsigned_abs() as usize),
        };
        let range = if first == 0 { 0..0 } else { first..end };
        range.step_by(step.max(1))
    }

    /// The error for a command with a wrong number of words.
    pub fn arity_error(&self) -> String {
        arity_error(self.name)
    }
}

/// The command of that name, in any ASCII case.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    let mut buffer = [0; 24];
    let lower = buffer.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    let letter = usize::from(lower.first()?.checked_sub(b'a')?);
    let same_letter = COMMANDS.get(*BY_LETTER.get(letter)?..*BY_LETTER.get(letter + 1)?)?;
    let at = same_letter.binary_search_by(|spec| spec.name.as_bytes().cmp(lower)).ok()?;
    same_letter.get(at)
}

/// Where the commands of each letter begin in the table, and where those of the last one end.
#[expect(clippy::indexing_slicing, reason = "the compiler does it")]
const BY_LETTER: [usize; 27] = {
    let (mut places, mut letter) = ([0; 27], 0);
    while letter < places.len() {
        let mut n_before = 0;
        while n_before < COMMANDS.len()
            && COMMANDS[n_before].name.as_bytes()[0] < b'a' + letter as u8
        {
            n_before += 1;
        }
        places[letter] = n_before;
        letter += 1;
    }
    places
};

/// The error for a wrong number of words; `name` is `get` or, with subcommand, `client|id`.
pub fn arity_error(name: &str) -> String {
    format!("ERR wrong number of arguments for '{name}' command")
}

/// The error for a command that is not in the table: Redis' text, followed by the missing feature
/// if Redis has the command. What was sent is shortened so that it fits into one error line.
pub fn unknown_command_error<'a>(name: &[u8], args: impl IntoIterator<Item = &'a [u8]>) -> String {
    const SHOWN: usize = 128;
    let mut beginning = String::new();
    for arg in args {
        let Some(room) = SHOWN.checked_sub(beginning.len()).filter(|room| *room > 0) else { break };
        beginning.push_str(&format!("'{}' ", printable(arg, room)));
    }
    let hint = missing_feature(name).map(|feature| format!("(ringkv does not support {feature})"));
    let (name, hint) = (printable(name, SHOWN), hint.unwrap_or_default());
    format!("ERR unknown command '{name}', with args beginning with: {beginning}{hint}")
}

/// The error for an unknown subcommand of a container such as `CLIENT`.
pub fn unknown_subcommand_error(container: &str, subcommand: &[u8]) -> String {
    let container = container.to_ascii_uppercase();
    let subcommand = printable(subcommand, 128);
    format!("ERR unknown subcommand '{subcommand}'. Try {container} HELP.")
}

/// Redis prints client input as a C string, and replaces only line breaks in it.
fn printable(bytes: &[u8], limit: usize) -> String {
    let shown: Vec<u8> = bytes.iter().copied().take(limit).take_while(|byte| *byte != 0).collect();
    String::from_utf8_lossy(&shown).replace(['\r', '\n'], " ")
}

#[cfg(test)]
mod tests;
