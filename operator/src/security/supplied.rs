//! Pure. Validates the Secrets that users supply, so that a broken one never reaches a pod.

use std::collections::BTreeSet;
use std::fmt::Display;

use crd::KvClusterSpec;
use tls::{CA_FILE, CERTIFICATE_FILE, Files, KEY_FILE, Scope};

use super::authority::encode;
use super::{Data, Input};

/// Limit on each TLS file. The record holds copies of all of them, and must fit into one Secret.
pub(super) const MAX_SUPPLIED_BYTES: usize = 64 << 10;

/// The names of the Secrets that [`decide`](super::decide) needs to read.
pub(crate) fn supplied_names(spec: &KvClusterSpec) -> BTreeSet<&String> {
    let tls = spec.tls.iter().flat_map(|tls| {
        [&tls.internal.secret_name, &tls.clients.secret_name, &tls.clients.client_ca_secret]
    });
    tls.chain(spec.auth.iter().map(|auth| &auth.users_secret)).flatten().collect()
}

/// Checks that a file has an encoding that this release reads. The error is a message for the user.
pub(crate) fn check_text(bytes: &[u8]) -> Result<(), String> {
    shell::text::decode(bytes).map(drop).map_err(|error| error.to_string())
}

/// A Secret that a field of the spec names. The errors of its methods are messages for the user.
pub(super) struct Supplied<'a> {
    field: &'static str,
    name: &'a str,
    input: Input<'a>,
}

impl<'a> Supplied<'a> {
    pub(super) const fn new(input: Input<'a>, field: &'static str, name: &'a str) -> Self {
        Self { field, name, input }
    }

    /// The certificate, its key and its CAs. Other keys, such as `mode`, are ignored.
    pub(super) fn identity(&self, scope: Scope, names: &[String]) -> Result<Files, String> {
        let [certificate, key, ca] = [CERTIFICATE_FILE, KEY_FILE, CA_FILE].map(|it| self.file(it));
        let (certificate, key, ca) = (certificate?, key?, ca?);
        let files = Files { mode: tls::Mode::Require, certificate, key, ca, ..Files::off() };
        tls::check(&files, scope, names, self.input.now).map_err(|error| self.invalid(error))?;
        Ok(files)
    }

    /// The CAs of client certificates.
    pub(super) fn authorities(&self) -> Result<Vec<u8>, String> {
        self.value(CA_FILE)?;
        let cas = tls::certificates(&self.file(CA_FILE)?).map_err(|error| self.invalid(error))?;
        if !cas.iter().any(|ca| ca.validity().contains(self.input.now)) {
            return Err(self.invalid("every CA in ca.crt is expired or not yet valid; replace it"));
        }
        Ok(encode(&cas).into())
    }

    /// The value of a key that must exist.
    pub(super) fn value(&self, key: &str) -> Result<&'a Vec<u8>, String> {
        let missing = || self.message(format_args!("has no key `{key}`; add it"));
        self.data()?.get(key).ok_or_else(missing)
    }

    pub(super) fn invalid(&self, why: impl Display) -> String {
        self.message(format_args!("is invalid: {why}"))
    }

    fn file(&self, key: &str) -> Result<Vec<u8>, String> {
        let bytes = self.data()?.get(key).cloned().unwrap_or_default();
        if bytes.len() > MAX_SUPPLIED_BYTES {
            let why = format!("{key} exceeds {MAX_SUPPLIED_BYTES} bytes; remove unneeded entries");
            return Err(self.invalid(why));
        }
        Ok(bytes)
    }

    fn data(&self) -> Result<&'a Data, String> {
        self.input.supplied.get(self.name).ok_or_else(|| self.message("does not exist; create it"))
    }

    fn message(&self, problem: impl Display) -> String {
        format!("Secret {} (spec.{}) {problem}", self.name, self.field)
    }
}
