//! Pure. The limits on the sizes of what a script handles. Those on time are in `bounds`.

/// The most bytes that the interpreter, with the values of a script, may take. Its reply may take
/// as many.
pub const MAX_MEMORY_BYTES: usize = 64 << 20;
/// The longest string that a library function builds, and the longest command.
pub(crate) const MAX_BUFFER_BYTES: usize = MAX_MEMORY_BYTES / 2;
/// The longest source text: compiling can take quadratic time, and cannot be interrupted.
pub(crate) const MAX_TEXT_BYTES: usize = 64 << 10;
/// The most arguments and results of one call of a library function. Each takes one of the
/// [`MAX_REFERENCES`].
pub(crate) const MAX_VALUES: usize = 4_000;
/// The deepest JSON or MessagePack value. Each level takes two references.
pub(crate) const MAX_NESTING: usize = 1_000;
/// The most Lua values that Rust holds at a time; mlua panics at 8,000.
pub(crate) const MAX_REFERENCES: usize = 7_900;
/// The deepest reply. With the array of an EXEC around it, routers can still read it.
pub(crate) const MAX_REPLY_DEPTH: usize = 24;
