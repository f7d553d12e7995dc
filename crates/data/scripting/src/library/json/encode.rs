//! Pure. `cjson.encode`, which serializes a Lua value as JSON.

use mlua::{Table, Value};

use super::{OFF, ON, Settings};
use crate::convert::entries;
use crate::failure::{Abort, LibraryError};
use crate::library::call::{Call, type_name};
use crate::limits::MAX_NESTING;
use crate::meter::{Buffer, Meter};
use crate::number::{as_number, number_text, to_i32};

pub(super) fn encode(call: &Call<'_>, settings: Settings) -> Result<mlua::LuaString, LibraryError> {
    call.build_string(|out| Encoder { out, meter: call.meter, settings }.value(call.value(1), 0))
}

fn cannot_serialise(kind: &str, reason: &str) -> LibraryError {
    LibraryError::error(format!("Cannot serialise {kind}: {reason}"))
}

/// The recursive methods keep their frames small, so that the deepest value fits on the stack.
struct Encoder<'a, 'b> {
    out: &'a mut Buffer<'b>,
    meter: &'a Meter,
    settings: Settings,
}

impl Encoder<'_, '_> {
    /// Writes a value that is nested in `depth` tables.
    fn value(&mut self, value: &Value, depth: usize) -> Result<(), LibraryError> {
        let Value::Table(table) = value else { return self.scalar(value) };
        match self.array_length(table, depth + 1)? {
            Some(length) => self.array(table, length, depth + 1),
            None => self.object(table, depth + 1),
        }
    }

    fn array(&mut self, table: &Table, length: i32, depth: usize) -> Result<(), LibraryError> {
        for index in 1..=length {
            self.out.push(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        Ok(self.out.push(b"]")?)
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<(), LibraryError> {
        let mut is_first = true;
        for pair in entries(table, self.meter)? {
            let pair = pair?;
            self.key(&pair.0, is_first)?;
            self.value(&pair.1, depth)?;
            is_first = false;
        }
        Ok(self.out.push(if is_first { b"{}" } else { b"}" })?)
    }

    /// Returns the table's length if it should be encoded as an array, or `None` for an object.
    fn array_length(&self, table: &Table, depth: usize) -> Result<Option<i32>, LibraryError> {
        let Settings { sparse_convert, sparse_ratio, sparse_safe, .. } = self.settings;
        if depth > self.settings.encode_max_depth as usize {
            return Err(LibraryError::error(format!(
                "Cannot serialise, excessive nesting ({depth})"
            )));
        }
        if depth > MAX_NESTING {
            return Err(Abort::Nesting.into());
        }
        let (mut length, mut n_values) = (0, 0_i32);
        for pair in entries(table, self.meter)? {
            self.meter.charge(0)?;
            let index =
                as_number(&pair?.0).filter(|index| index.floor() == *index && *index >= 1.0);
            let Some(index) = index else { return Ok(None) };
            if index > f64::from(length) {
                length = to_i32(index);
            }
            n_values += 1;
        }
        let is_sparse = sparse_ratio > 0
            && length > n_values.wrapping_mul(sparse_ratio)
            && length > sparse_safe;
        if is_sparse && sparse_convert == OFF {
            return Err(cannot_serialise("table", "excessively sparse array"));
        }
        Ok((length > 0 && !is_sparse).then_some(length))
    }

    fn key(&mut self, key: &Value, is_first: bool) -> Result<(), LibraryError> {
        self.out.push(if is_first { b"{\"" } else { b",\"" })?;
        match (key, as_number(key)) {
            (Value::String(text), _) => self.escaped(&text.as_bytes())?,
            (_, Some(number)) => self.number(number)?,
            _ => {
                return Err(cannot_serialise(
                    type_name(key),
                    "table key must be a number or string",
                ));
            }
        }
        Ok(self.out.push(b"\":")?)
    }

    fn scalar(&mut self, value: &Value) -> Result<(), LibraryError> {
        if let Some(number) = as_number(value) {
            return self.number(number);
        }
        let end: &[u8] = match value {
            Value::String(text) => {
                self.out.push(b"\"")?;
                self.escaped(&text.as_bytes())?;
                b"\""
            }
            Value::Boolean(true) => b"true",
            Value::Boolean(false) => b"false",
            _ if value.is_nil() || value.is_null() => b"null",
            _ => return Err(cannot_serialise(type_name(value), "type not supported")),
        };
        Ok(self.out.push(end)?)
    }

    fn number(&mut self, number: f64) -> Result<(), LibraryError> {
        let text = match self.settings.encode_invalid_numbers {
            _ if number.is_finite() => number_text(number, self.settings.number_precision as usize),
            OFF => return Err(cannot_serialise("number", "must not be NaN or Inf")),
            ON if number.is_nan() => "nan".to_owned(),
            ON => number_text(number, 1),
            _ => "null".to_owned(),
        };
        Ok(self.out.push(text.as_bytes())?)
    }

    /// Writes `text` with JSON escapes. Non-ASCII bytes pass through, even invalid UTF-8.
    fn escaped(&mut self, text: &[u8]) -> Result<(), Abort> {
        let is_special = |byte: &u8| matches!(byte, 0..0x20 | b'"' | b'\\' | b'/' | 0x7f);
        for piece in text.split_inclusive(is_special) {
            let Some((byte, plain)) = piece.split_last().filter(|(last, _)| is_special(last))
            else {
                return self.out.push(piece);
            };
            self.out.push(plain)?;
            match byte {
                b'"' | b'\\' | b'/' => self.out.push(&[b'\\', *byte]),
                0x08 => self.out.push(br"\b"),
                0x0c => self.out.push(br"\f"),
                b'\n' => self.out.push(br"\n"),
                b'\r' => self.out.push(br"\r"),
                b'\t' => self.out.push(br"\t"),
                _ => self.out.push(format!("\\u{byte:04x}").as_bytes()),
            }?;
        }
        Ok(())
    }
}
