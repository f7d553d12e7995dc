//! Pure. `cjson.decode`. Beyond JSON, it accepts arbitrary bytes in strings, and C number syntax.

use mlua::{Table, Value};

use super::{ON, Settings};
use crate::convert::c_string;
use crate::failure::{Abort, LibraryError};
use crate::library::call::Call;
use crate::limits::MAX_NESTING;
use crate::meter::Buffer;

pub(super) fn decode(call: &Call<'_>, settings: Settings) -> Result<Value, LibraryError> {
    let text = call.string(1)?;
    let text = text.as_bytes();
    if let [0, _, ..] | [_, 0, ..] = *text {
        return Err(LibraryError::error("JSON parser does not support UTF-16 or UTF-32"));
    }
    call.meter.charge(text.len())?;
    let mut decoder =
        Decoder { call, settings, text: c_string(&text), start: 0, end: 0, token: Token::End };
    decoder.advance()?;
    let value = call.decode(&text, || decoder.value(0))?;
    decoder.advance()?;
    if matches!(decoder.token, Token::End) { Ok(value) } else { Err(decoder.expected("the end")) }
}

#[derive(Debug)]
enum Token {
    /// One of `{}[]:,`.
    Punctuation(u8),
    Scalar(Value),
    End,
    /// An invalid token, with the reason.
    Invalid(&'static str),
}

/// The recursive methods keep their frames small, so that the deepest value fits on the stack.
struct Decoder<'a> {
    call: &'a Call<'a>,
    settings: Settings,
    text: &'a [u8],
    token: Token,
    /// The byte range of `token` in `text`.
    start: usize,
    end: usize,
}

impl<'a> Decoder<'a> {
    /// Parses the value that starts at the current token and is nested in `depth` tables.
    fn value(&mut self, depth: usize) -> Result<Value, LibraryError> {
        let closer = match &self.token {
            Token::Scalar(value) => return Ok(value.clone()),
            Token::Punctuation(b'{') => b'}',
            Token::Punctuation(b'[') => b']',
            _ => return Err(self.expected("value")),
        };
        let table = self.open(depth + 1)?;
        let mut n_values = 0;
        while let Some(key) = self.next_key(closer, n_values)? {
            table.raw_set(key, self.value(depth + 1)?)?;
            n_values += 1;
        }
        Ok(Value::Table(table))
    }

    fn open(&self, depth: usize) -> Result<Table, LibraryError> {
        if depth > self.settings.decode_max_depth as usize {
            return Err(LibraryError::error(format!(
                "Found too many nested data structures ({depth}) at character {}",
                self.end
            )));
        }
        if depth > MAX_NESTING {
            return Err(Abort::Nesting.into());
        }
        Ok(self.call.lua.create_table()?)
    }

    /// Advances to the next value of an object or array, after `n_values` others. Returns its key.
    fn next_key(&mut self, closer: u8, n_values: i64) -> Result<Option<Value>, LibraryError> {
        let is_array = closer == b']';
        self.advance()?;
        match self.token {
            Token::Punctuation(mark) if mark == closer => return Ok(None),
            _ if n_values == 0 => {}
            Token::Punctuation(b',') => self.advance()?,
            _ if is_array => return Err(self.expected("comma or array end")),
            _ => return Err(self.expected("comma or object end")),
        }
        if is_array {
            return Ok(Some(Value::Integer(n_values + 1)));
        }
        let Token::Scalar(key @ Value::String(_)) = &self.token else {
            return Err(self.expected("object key string"));
        };
        let key = key.clone();
        self.advance()?;
        if !matches!(self.token, Token::Punctuation(b':')) {
            return Err(self.expected("colon"));
        }
        self.advance()?;
        Ok(Some(key))
    }

    fn expected(&self, what: &str) -> LibraryError {
        let found = match &self.token {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        LibraryError::error(format!(
            "Expected {what} but found {found} at character {}",
            self.start + 1
        ))
    }

    fn rest(&self) -> &'a [u8] {
        self.text.get(self.end..).unwrap_or_default()
    }

    /// Reads the next token.
    fn advance(&mut self) -> Result<(), LibraryError> {
        self.end += count(self.rest(), |byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.call.meter.charge(self.end - self.start)?;
        self.start = self.end;
        let rest = self.rest();
        let is_lenient = self.settings.decode_invalid_numbers == ON;
        let (token, length) = match rest {
            [] => (Token::End, 0),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => {
                (Token::Punctuation(*mark), 1)
            }
            [b'"', ..] => (self.string()?, 0),
            [b't', b'r', b'u', b'e', ..] => (Token::Scalar(Value::Boolean(true)), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Scalar(Value::Boolean(false)), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Scalar(Value::NULL), 4),
            [b'-' | b'0'..=b'9', ..] if !is_lenient && is_c_only_number(rest) => {
                (Token::Invalid("invalid number"), 0)
            }
            [b'-' | b'0'..=b'9', ..] => self.number(rest)?,
            _ if is_lenient && is_c_only_number(rest) => self.number(rest)?,
            _ => (Token::Invalid("invalid token"), 0),
        };
        self.token = token;
        self.end += length;
        Ok(())
    }

    fn number(&self, text: &[u8]) -> Result<(Token, usize), Abort> {
        let text = text.split_at(number_length(text)).0;
        // Lua calls `strtod`, which is slower but also reads hexadecimal numbers.
        let number = match str::from_utf8(text).ok().and_then(|text| text.parse().ok()) {
            Some(number) => Some(number),
            None => self.call.to_number(&self.call.new_string(text)?)?,
        };
        let token = number.map(|number| Token::Scalar(Value::Number(number)));
        Ok((token.unwrap_or(Token::Invalid("invalid number")), text.len()))
    }

    /// Reads a string, starting at its opening quote. On error, the token starts at the bad byte.
    fn string(&mut self) -> Result<Token, Abort> {
        let mut string = Buffer::new(self.call.meter);
        self.end += 1;
        let fault = loop {
            let rest = self.rest();
            let (plain, rest) =
                rest.split_at(memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len()));
            string.push(plain)?;
            self.end += plain.len();
            let (character, length) = match rest {
                [] => break "unexpected end of string",
                [b'"', ..] => {
                    self.end += 1;
                    return Ok(Token::Scalar(self.call.new_string(string.as_bytes())?));
                }
                [_, b'u', ..] => match unicode_escape(rest) {
                    Some(escape) => escape,
                    None => break "invalid unicode escape code",
                },
                [_, byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [_, b'b', ..] => ('\x08', 2),
                [_, b'f', ..] => ('\x0c', 2),
                [_, b'n', ..] => ('\n', 2),
                [_, b'r', ..] => ('\r', 2),
                [_, b't', ..] => ('\t', 2),
                _ => break "invalid escape code",
            };
            string.push(character.encode_utf8(&mut [0; 4]).as_bytes())?;
            self.end += length;
        };
        self.start = self.end;
        Ok(Token::Invalid(fault))
    }
}

/// Decodes one `\u` escape or surrogate pair. Returns the character and the bytes consumed.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let units = text.chunks(6).map_while(|escape| {
        let digits = escape.strip_prefix(br"\u").filter(|digits| digits.len() == 4)?;
        let value = |unit, digit: &u8| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16);
        digits.iter().try_fold(0_u16, value)
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

fn count(text: &[u8], is_counted: impl Fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| is_counted(byte)).count()
}

fn strip_word<'a>(text: &'a [u8], word: &str) -> Option<&'a [u8]> {
    let (start, rest) = text.split_at_checked(word.len())?;
    start.eq_ignore_ascii_case(word.as_bytes()).then_some(rest)
}

fn strip_sign(text: &[u8]) -> &[u8] {
    if let [b'+' | b'-', rest @ ..] = text { rest } else { text }
}

/// Whether `text` starts with number syntax that is valid in C but not in JSON.
fn is_c_only_number(text: &[u8]) -> bool {
    let unsigned = strip_sign(text);
    text.starts_with(b"+")
        || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || ["inf", "nan"].iter().any(|word| strip_word(unsigned, word).is_some())
}

/// The number of bytes that C's `strtod` would consume from `text`.
fn number_length(text: &[u8]) -> usize {
    let unsigned = strip_sign(text);
    let rest = strip_word(unsigned, "infinity")
        .or_else(|| strip_word(unsigned, "inf"))
        .or_else(|| strip_word(unsigned, "nan").map(|rest| strip_payload(rest).unwrap_or(rest)))
        .or_else(|| strip_digits(strip_word(unsigned, "0x")?, u8::is_ascii_hexdigit, "p"))
        .or_else(|| strip_digits(unsigned, u8::is_ascii_digit, "e"));
    text.len() - rest.unwrap_or(text).len()
}

/// Skips the `(...)` that may follow a NaN.
fn strip_payload(text: &[u8]) -> Option<&[u8]> {
    let text = text.strip_prefix(b"(")?;
    let length = count(text, |byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    text.split_at(length).1.strip_prefix(b")")
}

/// Skips at least one digit, an optional radix point and an optional exponent.
fn strip_digits<'a>(text: &'a [u8], is_digit: fn(&u8) -> bool, exponent: &str) -> Option<&'a [u8]> {
    let (whole, rest) = text.split_at(count(text, is_digit));
    let (fraction, rest) = match rest {
        [b'.', rest @ ..] => rest.split_at(count(rest, is_digit)),
        _ => rest.split_at(0),
    };
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let power = strip_word(rest, exponent).map(strip_sign).unwrap_or_default();
    let (digits, behind) = power.split_at(count(power, u8::is_ascii_digit));
    Some(if digits.is_empty() { rest } else { behind })
}
