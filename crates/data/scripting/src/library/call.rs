//! Pure. Checks and converts the arguments of a library function as Lua's C API does.

use mlua::{Lua, MultiValue, Value};

use crate::failure::{Abort, LibraryError};
use crate::limits::MAX_VALUES;
use crate::meter::{Buffer, MAX_VALUE_OVERHEAD_BYTES, Meter};
use crate::number::{as_number, to_i64};

const NIL: &Value = &Value::Nil;

/// One call to a library function. Argument positions start at 1.
pub(super) struct Call<'a> {
    pub(super) lua: &'a Lua,
    pub(super) meter: &'a Meter,
    pub(super) arguments: MultiValue,
}

impl Call<'_> {
    /// Returns an argument, or nil if it is absent.
    pub(super) fn value(&self, position: usize) -> &Value {
        self.arguments.get(position - 1).unwrap_or(NIL)
    }

    /// Returns an argument as a string, converting a number.
    pub(super) fn string(&self, position: usize) -> Result<mlua::LuaString, LibraryError> {
        let string = self.lua.coerce_string(self.value(position).clone())?;
        string.ok_or_else(|| self.wrong_type(position, "string"))
    }

    /// Returns an argument as a number, converting a numeric string.
    pub(super) fn number(&self, position: usize) -> Result<f64, LibraryError> {
        self.to_number(self.value(position))?.ok_or_else(|| self.wrong_type(position, "number"))
    }

    /// Returns a numeric argument truncated to an integer.
    pub(super) fn integer(&self, position: usize) -> Result<i64, LibraryError> {
        self.number(position).map(to_i64)
    }

    /// Like [`Self::integer`], but returns `default` for nil.
    pub(super) fn integer_or(&self, position: usize, default: i64) -> Result<i64, LibraryError> {
        if self.value(position).is_nil() { Ok(default) } else { self.integer(position) }
    }

    /// Converts a number or a numeric string. Returns `None` for any other value.
    pub(super) fn to_number(&self, value: &Value) -> Result<Option<f64>, Abort> {
        let Value::String(text) = value else { return Ok(as_number(value)) };
        self.meter.charge(text.as_bytes().len())?;
        Ok(self.lua.coerce_number(value.clone())?)
    }

    pub(super) fn wrong_type(&self, position: usize, expected: &str) -> LibraryError {
        let found = self.arguments.get(position - 1).map_or("no value", type_name);
        LibraryError::bad_argument(position, format!("{expected} expected, got {found}"))
    }

    /// Appends a result, and aborts if the call would exceed [`MAX_VALUES`].
    pub(super) fn push_result(&self, results: &mut MultiValue, value: Value) -> Result<(), Abort> {
        if self.arguments.len() + results.len() >= MAX_VALUES {
            return Err(Abort::Values);
        }
        results.push_back(value);
        Ok(())
    }

    /// Creates a Lua string from the bytes that `write` puts into a buffer.
    pub(super) fn build_string(
        &self,
        write: impl FnOnce(&mut Buffer<'_>) -> Result<(), LibraryError>,
    ) -> Result<mlua::LuaString, LibraryError> {
        let mut buffer = Buffer::new(self.meter);
        write(&mut buffer)?;
        Ok(self.lua.create_string(buffer.as_bytes())?)
    }

    /// Runs `decode`, which creates at most one Lua value for each byte of `input`.
    pub(super) fn decode<T>(
        &self,
        input: &[u8],
        decode: impl FnOnce() -> Result<T, LibraryError>,
    ) -> Result<T, LibraryError> {
        self.meter.allocate(self.lua, input.len().saturating_mul(MAX_VALUE_OVERHEAD_BYTES), decode)
    }

    pub(super) fn new_string(&self, bytes: &[u8]) -> Result<Value, Abort> {
        self.meter.charge(bytes.len())?;
        Ok(Value::String(self.lua.create_string(bytes)?))
    }
}

/// The name that Lua's `type` function returns for `value`.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}
