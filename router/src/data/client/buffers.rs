//! Pure. Compares what a client has buffered with the fixed limits of the configuration.

use super::connection::Connection;
use super::pipeline::Pipeline;
use crate::Config;

/// A read-only view of a client's input, pending commands and output.
#[derive(Clone, Copy)]
pub(crate) struct Buffers<'a> {
    config: &'a Config,
    connection: &'a Connection,
    pipeline: &'a Pipeline,
}

impl<'a> Buffers<'a> {
    pub(super) const fn new(
        config: &'a Config,
        connection: &'a Connection,
        pipeline: &'a Pipeline,
    ) -> Self {
        Self { config, connection, pipeline }
    }

    /// Whether the client would be full even with memory to spare.
    #[inline]
    pub(crate) fn is_at_limit(self) -> bool {
        let config = self.config;
        self.pipeline.len() >= config.pipeline_commands_max
            || self.pipeline.command_bytes() >= config.pipeline_bytes_max
            || self.reply_bytes() >= config.output_bytes_pause
    }

    pub(crate) fn has_unread_backlog(self) -> bool {
        self.connection.output.len() >= self.config.output_bytes_pause
    }

    pub(super) fn is_read_ahead_full(self) -> bool {
        let config = self.config;
        self.connection.ahead_bytes() >= config.ahead_bytes_max.min(config.request_bytes_max())
    }

    /// Bytes of the replies that have not been written.
    #[inline]
    pub(super) fn reply_bytes(self) -> usize {
        self.connection.output.len() + self.pipeline.reply_bytes()
    }

    /// The same, including the replies that an HTTP pipeline has collected.
    #[inline]
    pub(super) fn held_reply_bytes(self) -> usize {
        self.reply_bytes() + self.connection.submitted_bytes()
    }

    /// The memory of the pending commands and the unwritten replies, in bytes.
    #[inline]
    pub(super) fn pipeline_bytes(self) -> usize {
        self.pipeline.memory_bytes() + self.reply_bytes()
    }
}
