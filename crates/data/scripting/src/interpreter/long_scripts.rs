//! Shell. Compiles a long script in pieces, between which its time limit is checked.

use mlua::{Function, Value};
use resp::redis::MAX_SCRIPT_BYTES;

use super::Interpreter;
use super::functions::MAX_ERROR_BYTES;
use crate::convert::ReplyBuilder;
use crate::failure::Abort;
use crate::source::{CHUNK_NAME, split_shebang, syntax_error};

impl Interpreter {
    /// The caller must have started the timer. The inner error is the reply with which Redis would
    /// reject the script.
    #[cold]
    pub(super) fn compile_long(&self, text: &[u8]) -> Result<Result<Function, String>, Abort> {
        let Self { lua, meter, sandbox, .. } = self;
        if text.len() > MAX_SCRIPT_BYTES {
            return Err(Abort::ScriptSize);
        }
        let code = match split_shebang(text) {
            // Bytecode could escape the sandbox. A leading space makes it a syntax error.
            Ok((_, code)) => lua.create_string([b" ", code].concat())?,
            Err(error) => return Ok(Err(error)),
        };
        meter.adjust_hook(lua)?;
        lua.set_memory_limit(meter.max_memory_bytes())?;
        let outcome =
            sandbox.compile_in_pieces.call::<(Option<Function>, Value)>((code, CHUNK_NAME));
        lua.set_memory_limit(0)?;
        match outcome.map_err(Abort::from) {
            Ok((Some(function), _)) => Ok(Ok(function)),
            Ok((None, message)) => {
                let message = ReplyBuilder::new(meter, MAX_ERROR_BYTES, false).display(&message)?;
                Ok(Err(syntax_error(&message)))
            }
            Err(Abort::Time) => Err(Abort::CompileTime),
            Err(abort) => Err(abort),
        }
    }
}
