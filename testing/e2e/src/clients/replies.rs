//! Pure. Converts replies into history actions for each kind of key.

use crate::history::{Action, Key};
use crate::resp::Reply;
use crate::{append, register, sequence};

/// The size of a list token: eight hexadecimal digits and a terminator.
const TOKEN_BYTES: usize = 9;

/// What a command writes to one of its keys.
pub(super) enum Write {
    /// Nothing yet, because the command is part of a transaction.
    Nothing,
    /// Sets a register.
    Value(register::Value),
    /// Appends a token to a list, or increments a counter.
    Token(append::Token),
    /// The next write of a sequence's only writer.
    Next(sequence::Write),
}

/// The action for a read of `key`. Returns `None` if the reply is invalid for that kind of key.
pub(super) fn read_of(key: Key, reply: &Reply) -> Option<Action> {
    Some(match key {
        Key::Register(_) => Action::Register(register::Action::Read(value_of(reply)?)),
        Key::List(..) => Action::List(append::Action::Read(tokens_of(reply)?)),
        Key::Counter(_) => Action::List(append::Action::Length(number_of(reply)?)),
        Key::Sequence(..) => Action::Sequence(sequence::Action::Read(value_of(reply)?)),
    })
}

/// The action for a write to `key`, or `None` if nothing was written. A write without a reply was
/// either rejected or has an unknown outcome.
pub(super) fn write_of(
    key: Key,
    write: &Write,
    reply: Option<&Reply>,
    is_refused: bool,
) -> Option<Action> {
    Some(match (write, reply) {
        (Write::Nothing, _) => return None,
        (Write::Value(value), reply) => Action::Register(match reply {
            Some(_) => register::Action::Write(*value),
            None if is_refused => register::Action::Refused(*value),
            None => register::Action::Uncertain(*value),
        }),
        (Write::Token(token), reply) => Action::List(match reply {
            Some(reply) => append::Action::Appended(*token, length_of(key, reply)),
            None if is_refused => append::Action::Refused(*token),
            None => append::Action::Uncertain(*token),
        }),
        (Write::Next(write), reply) => {
            let outcome = match reply {
                Some(reply) => sequence::Outcome::Done(*reply != Reply::Integer(0)),
                None if is_refused => sequence::Outcome::Refused,
                None => sequence::Outcome::Uncertain,
            };
            Action::Sequence(sequence::Action::Write(*write, outcome))
        }
    })
}

/// Parses a value from the first 16 hexadecimal digits of a GET reply.
fn value_of(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Bulk(None) => Some(register::NIL),
        Reply::Bulk(Some(bytes)) => {
            let digits = std::str::from_utf8(bytes.get(..16)?).ok()?;
            u64::from_str_radix(digits, 16).ok()
        }
        _ => None,
    }
}

/// Parses the number in a reply to INCR, APPEND, or GET of a counter.
fn number_of(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Integer(number) => u64::try_from(*number).ok(),
        Reply::Bulk(None) => Some(0),
        reply => std::str::from_utf8(reply.bytes()?).ok()?.parse().ok(),
    }
}

/// Parses a list. A malformed token becomes `Token::MAX`, which no client appends.
fn tokens_of(reply: &Reply) -> Option<Vec<append::Token>> {
    let Reply::Bulk(bytes) = reply else { return None };
    let token = |bytes: &[u8]| {
        let digits = bytes.strip_suffix(b";").filter(|digits| digits.len() == TOKEN_BYTES - 1)?;
        append::Token::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let tokens = bytes.as_deref().unwrap_or_default().chunks(TOKEN_BYTES);
    Some(tokens.map(|bytes| token(bytes).unwrap_or(append::Token::MAX)).collect())
}

/// The length of a list or counter according to the reply to a write. Returns the impossible
/// `u64::MAX` if a list does not hold a whole number of tokens.
fn length_of(key: Key, reply: &Reply) -> u64 {
    let (length, token) = (number_of(reply).unwrap_or(u64::MAX), TOKEN_BYTES as u64);
    match key {
        Key::List(..) if length.is_multiple_of(token) => length / token,
        Key::List(..) => u64::MAX,
        _ => length,
    }
}
