//! Shell. HTTP/1.1 between ringkv's processes: a server, a client, and their URLs.

mod client;
mod connector;
mod security;
mod server;
mod url;

pub use client::{HttpClient, HttpError, MAX_RESPONSE_BYTES, set_user_agent};
pub use security::{Security, TLS_REQUIRED_TITLE};
pub use server::{
    CertificateName, Encrypted, PeerAddress, serve, serve_scrapers, serve_with_half_close,
};
pub use url::{address_of, base_url, is_https, url_of, without_scheme};
