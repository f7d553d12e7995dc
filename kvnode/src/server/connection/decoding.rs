//! Shell. Takes the next request and its header from a connection's input.

use bytes::BytesMut;
use resp::{Command, Decoded, ProtocolError};
use router_protocol::{digests, legacy, read_header};

use super::Connection;
use crate::memory::UNCOUNTED_BYTES;

impl Connection {
    /// Decodes the next request. If there is one, the caller must take `self.header`. A large
    /// request takes its buffer with it, so that both are freed.
    #[inline]
    pub(super) fn decode(&mut self) -> Result<Option<Decoded>, ProtocolError> {
        if self.session.is_router && !read_header(&mut self.input, &self.decoder, &mut self.header)
        {
            return Ok(None);
        }
        let n_before = self.input.len();
        let mut decoded = self.decoder.decode(&mut self.input);
        if n_before - self.input.len() > UNCOUNTED_BYTES {
            self.input = BytesMut::from(&self.input[..]);
            self.memory.end_request();
        }
        self.session.n_requests += u64::from(matches!(decoded, Ok(Some(_))));
        if let Ok(Some(Decoded::Command(command))) = &mut decoded {
            match &self.header {
                Some(header) if header.has_digests => {
                    let scripts = digests::positions(command);
                    self.restore_scripts(command, &scripts);
                }
                None if self.session.is_router => self.translate(command),
                _ => {}
            }
        }
        decoded
    }

    /// Moves the context of a request without a header into one.
    #[inline(never)]
    fn translate(&mut self, command: &mut Command) {
        let Some(translated) = legacy::decode(command) else { return };
        self.header = Some(translated.header);
        *command = translated.command;
        if translated.header.has_digests {
            self.restore_scripts(command, &translated.scripts);
        }
    }

    /// Leaves `has_digests` set if that fails, so that the request is refused in its turn.
    fn restore_scripts(&mut self, command: &mut Command, positions: &[usize]) {
        let Some(header) = &mut self.header else { return };
        let max_bytes = self.thread.config.decoder_limits().max_command_bytes;
        let mut executor = self.thread.executor.borrow_mut();
        header.has_digests = !executor.restore_scripts(command, positions, max_bytes);
    }
}
