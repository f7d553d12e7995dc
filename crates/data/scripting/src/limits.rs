//! Pure. Size limits for scripts and their data.

/// Maximum memory of the interpreter, including a script's values. Also the maximum reply size.
pub const MAX_MEMORY_BYTES: usize = 64 << 20;
/// Maximum size of a command, or of a string that a library function builds.
pub(crate) const MAX_BUFFER_BYTES: usize = MAX_MEMORY_BYTES / 2;
/// Maximum size of code that is compiled at once, which can take quadratic time and cannot be
/// interrupted. A longer script is compiled in pieces.
pub(crate) const MAX_TEXT_BYTES: usize = 64 << 10;
/// Maximum number of arguments and results in one library call. Each counts once toward
/// [`MAX_REFERENCES`].
pub(crate) const MAX_VALUES: usize = 4_000;
/// Maximum nesting of a JSON or MessagePack value. Each level counts twice toward
/// [`MAX_REFERENCES`].
pub(crate) const MAX_NESTING: usize = 1_000;
/// Maximum number of Lua values that Rust holds at once. mlua panics at 8,000.
pub(crate) const MAX_REFERENCES: usize = 7_900;
/// Maximum nesting of a reply. Low enough that routers can decode it inside an EXEC array.
pub(crate) const MAX_REPLY_DEPTH: usize = 24;
