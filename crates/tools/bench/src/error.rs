//! Pure. The errors that abort a benchmark run.

/// A run produced no result. The message explains how to fix the cause.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The options are invalid.
    #[error("{0}")]
    Plan(String),
    /// The target is unreachable or misbehaves.
    #[error("{0}")]
    Target(String),
    /// The TLS handshake with the target failed.
    #[error("cannot connect to {target}: {cause}")]
    Tls {
        /// The target as it was given.
        target: String,
        /// What is wrong with the certificate or the protocol.
        cause: net::ConnectError,
    },
    /// A client thread panicked, which is a bug in ringkv.
    #[error("a client thread failed; please report this bug")]
    Thread,
}
