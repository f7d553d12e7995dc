//! Pure. The record of a cluster's TLS state, and its layout in the Secret `<name>-ca-keys`.

use std::collections::BTreeMap;

use crd::{PREPARE_CLIENT_CA, RENEW_CERTIFICATES, REPLACE_INTERNAL_CA};
use serde::{Deserialize, Serialize};
use tls::{CA_FILE, Files, Mode, Scope, Settings};

use super::authority::{Ca, encode, parse};
use super::{Data, Input, Kind, Secrets, check_text};

/// The key of the [`State`]. The other keys are file names with the prefix of their scope.
const STATE: &str = "state.json";

/// The files that the pods were given, and what the operator needs to change them.
///
/// Files whose mode is not `off` but that have no certificate stand for a scope that must not be
/// switched off, and that is waiting for a user's Secret.
pub(super) struct Record {
    pub(super) internal: Files,
    pub(super) clients: Files,
    pub(super) state: State,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct State {
    /// The last change, until every pod has confirmed it.
    pub(super) rollout: Option<Rollout>,
    /// The last token of each request that was handled, by annotation.
    pub(super) handled: BTreeMap<String, String>,
    /// The operator's internal CAs that are in use or about to be, oldest first.
    pub(super) internal_cas: Vec<Ca>,
    /// The CAs in the internal `ca.crt` that some pods may not trust yet.
    pub(super) unconfirmed_cas: String,
    /// The settings with which the internal certificate was issued. It is renewed if they change.
    pub(super) internal_profile: String,
    pub(super) client_ca: Option<Ca>,
    /// The successor of the client CA, with the token that activates it.
    pub(super) next_client_ca: Option<(String, Ca)>,
    /// The settings with which the routers' certificate was issued.
    pub(super) client_profile: String,
    /// Whether the routers' certificate came from a user's Secret.
    pub(super) is_client_supplied: bool,
    /// The contents of `ca.crt` in the Secret for clients.
    pub(super) published_cas: String,
}

/// A change that the pods are loading.
#[derive(Serialize, Deserialize)]
pub(super) struct Rollout {
    /// Describes the change.
    pub(super) step: String,
    /// When it was written, in Unix seconds.
    pub(super) since: i64,
}

impl Record {
    /// Reads the record. Whatever is missing or damaged in it is taken from the mounted Secrets,
    /// with a mode that is no lower than the one in use.
    pub(super) fn recover(input: Input<'_>) -> Self {
        let stored = input.stored.get(&Kind::Record);
        let state = stored.and_then(|data| serde_json::from_slice(data.get(STATE)?).ok());
        let mut is_adopted = state.is_none();
        let mut state = state.unwrap_or_else(|| State::new(input));
        let floor = if input.cluster.spec.tls.is_some() { input.mode_in_use() } else { Mode::Off };
        let mut files = |kind: Kind, scope: Scope, floor: Mode| {
            read(stored, &prefix(scope), scope).unwrap_or_else(|| {
                is_adopted = true;
                let found = read(input.stored.get(&kind), "", scope).unwrap_or_else(Files::off);
                Files { mode: found.mode.max(floor), ..found }
            })
        };
        let internal = files(Kind::Internal, Scope::Internal, floor);
        let clients = files(Kind::Clients, Scope::Clients, floor.min(Mode::Accept));
        if is_adopted && !internal.certificate.is_empty() {
            // Nothing is known about how far the pods have come.
            state.unconfirmed_cas = encode(&parse(&internal.ca));
            let step = "checking which certificates the pods use".to_owned();
            state.rollout.get_or_insert(Rollout { step, since: input.now });
        }
        Self { internal, clients, state }
    }

    /// Whether TLS is off, and every pod has confirmed that.
    pub(super) fn is_idle(&self) -> bool {
        self.internal.mode == Mode::Off
            && self.clients.mode == Mode::Off
            && self.state.rollout.is_none()
    }

    /// The Secrets that pods mount, except one that is waiting for a certificate.
    pub(super) fn mounted(&self) -> impl Iterator<Item = (Kind, Data)> {
        [(Kind::Internal, &self.internal), (Kind::Clients, &self.clients)]
            .into_iter()
            .filter(|(_, files)| files.mode == Mode::Off || !files.certificate.is_empty())
            .map(|(kind, files)| (kind, entries("", files).collect()))
    }

    /// All TLS Secrets. A cluster that has never had TLS needs only those that pods mount.
    pub(super) fn secrets(&self, stored: &Secrets) -> Secrets {
        let mut secrets: Secrets = self.mounted().collect();
        if !self.is_idle() || stored.contains_key(&Kind::Record) {
            let state = serde_json::to_vec(&self.state).unwrap_or_default();
            let mut data = Data::from([(STATE.to_owned(), state)]);
            data.extend(entries(&prefix(Scope::Internal), &self.internal));
            data.extend(entries(&prefix(Scope::Clients), &self.clients));
            secrets.insert(Kind::Record, data);
        }
        if !self.clients.certificate.is_empty() {
            let cas = Some(&self.state.published_cas).filter(|cas| !cas.is_empty());
            let data = cas.map(|cas| (CA_FILE.to_owned(), cas.clone().into_bytes()));
            secrets.insert(Kind::PublishedCas, data.into_iter().collect());
        }
        secrets
    }
}

impl State {
    /// Requests that are older than the record count as handled. Repeating a pair of them would
    /// replace the client CA without warning.
    fn new(input: Input<'_>) -> Self {
        let mut handled = input.requests.clone();
        let requests = [RENEW_CERTIFICATES, REPLACE_INTERNAL_CA, PREPARE_CLIENT_CA];
        handled.retain(|annotation, _| requests.contains(&annotation.as_str()));
        Self { handled, ..Self::default() }
    }
}

fn prefix(scope: Scope) -> String {
    format!("{}.", scope.as_str())
}

fn entries(prefix: &str, files: &Files) -> impl Iterator<Item = (String, Vec<u8>)> {
    files.entries().into_iter().map(move |(name, bytes)| (format!("{prefix}{name}"), bytes))
}

/// Returns the files under this prefix, if a process could load them.
fn read(data: Option<&Data>, prefix: &str, scope: Scope) -> Option<Files> {
    let entry = |name: &str| {
        let mut bytes = data?.get(&format!("{prefix}{name}"))?.clone();
        // Release 0.5.0 stored a supplied file in any encoding, and read only its ASCII characters.
        if check_text(&bytes).is_err() {
            bytes.retain(|byte| matches!(byte, 1..=127));
        }
        Some(bytes)
    };
    let files = Files::from_entries(entry).ok()?;
    Settings::new(&files, scope).ok()?;
    Some(if files.mode == Mode::Off { Files::off() } else { files })
}
