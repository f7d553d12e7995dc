//! Pure. Certificates and keys: reading, checking and issuing them, and the rustls settings.
//!
//! A TLS directory holds [`Files`]. [`Settings`] turns them into rustls configurations, and
//! [`check`] also verifies that peers will accept them. An [`Authority`] issues certificates.
//! Times are Unix seconds, passed in by the caller.

mod authority;
mod certificate;
mod check;
mod der;
mod error;
mod files;
mod key;
mod mode;
mod pem;
mod settings;
mod verifier;

pub use authority::{Authority, Identity};
pub use certificate::{Certificate, Validity, certificates, common_name};
pub use check::check;
pub use error::{Cause, Error};
pub use files::{
    CA_FILE, CERTIFICATE_FILE, CLIENT_CA_FILE, FILE_NAMES, Files, KEY_FILE, MAX_FILE_BYTES,
    MODE_FILE,
};
pub use mode::{Mode, Scope};
pub use settings::{Report, Reports, Settings, client_config, internal_name, public_client_config};
