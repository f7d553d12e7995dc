//! Pure. The limits that the command and reply decoders enforce.

/// Hard limit on an argument's declared length, regardless of [`Limits`]: 512 MiB, as in Redis.
pub const MAX_BULK_BYTES: usize = 512 * 1024 * 1024;

/// Maximum overhead of a DUMP payload, in bytes. Commands that carry one, such as
/// RESTORE, may exceed [`Limits::max_bulk_bytes`] by this amount.
pub const MAX_PAYLOAD_OVERHEAD_BYTES: usize = 256;

/// Limits on the input that a decoder accepts.
///
/// A well-formed command that exceeds a limit is skipped and rejected, and the connection stays
/// open. An oversized reply, or an oversized inline command, closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of arguments per command, including the name. Default: 1,048,576.
    pub max_args: usize,
    /// Maximum size of one argument. Default: 16 MiB.
    pub max_bulk_bytes: usize,
    /// Maximum length of an inline command. Default: 64 KiB.
    pub max_inline_bytes: usize,
    /// Maximum size of a command frame, capped at 4 GiB - 1. Default: 64 MiB.
    pub max_command_bytes: usize,
    /// Maximum nesting of arrays, maps, sets and pushes in a reply. Default: 32.
    pub max_reply_depth: usize,
    /// Maximum size of a reply frame. Default: 512 MiB.
    pub max_reply_bytes: usize,
}

impl Limits {
    /// Returns the default limits, adjusted so that a command can carry `max_value_bytes`.
    #[must_use]
    pub fn for_values(max_value_bytes: usize) -> Self {
        const REST_OF_COMMAND_BYTES: usize = 1024 * 1024;
        let defaults = Self::default();
        Self {
            max_bulk_bytes: max_value_bytes,
            max_command_bytes: defaults
                .max_command_bytes
                .max(max_value_bytes + REST_OF_COMMAND_BYTES),
            ..defaults
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_args: 1024 * 1024,
            max_bulk_bytes: 16 * 1024 * 1024,
            max_inline_bytes: 64 * 1024,
            max_command_bytes: 64 * 1024 * 1024,
            max_reply_depth: 32,
            max_reply_bytes: 512 * 1024 * 1024,
        }
    }
}
