//! Pure. Decides the contents of the Secrets with the cluster token and the generated password.
//!
//! A valid value in one of them is authoritative, so users can change it. A missing or invalid one
//! is restored from a copy, because running pods and clients still use it.

use kube::runtime::events::Event;
use shard_api::{Secret, Tokens};

use super::rotation::Rotation;
use super::{Data, Kind, Secrets};
use crate::build::{PASSWORD, TOKEN};
use crate::events;
use crate::validate::ValidCluster;

/// The key of the [`Rotation`], next to the token. Pods do not mount it.
const ROTATION: &str = "rotation.json";

/// The token and the generated password of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) tokens: Tokens,
    pub(crate) rotation: Rotation,
    /// `None` unless the spec asks for a generated password.
    pub(crate) password: Option<Secret>,
}

/// The places that credentials can come from.
pub(crate) struct Sources<'a> {
    pub(crate) cluster: &'a ValidCluster,
    pub(crate) stored: &'a Secrets,
    /// The credentials of the previous reconcile, which outlive the deletion of all Secrets.
    pub(crate) remembered: Option<&'a Credentials>,
    /// Whether pods and clients may be using earlier credentials.
    pub(crate) has_run: bool,
}

impl Sources<'_> {
    /// Returns the credentials, and an event for each one that its own Secret did not have.
    pub(crate) fn recover(&self, generate: impl Fn() -> Secret) -> (Credentials, Vec<Event>) {
        let mut events = Vec::new();
        // The pods of an earlier release also use a value that is not text, so it must stay.
        let is_raw_valid = self.cluster.runs_earlier_release();
        let read = |kind| {
            let data = self.stored.get(&kind)?;
            let raw = || raw_tokens(&without_nul(data.get(TOKEN).filter(|_| is_raw_valid)?));
            Some((tokens_in(data).or_else(raw)?, rotation_in(data)))
        };
        let (tokens, rotation) = read(Kind::Token).unwrap_or_else(|| {
            let remembered = self.remembered.map(|it| (it.tokens.clone(), it.rotation.clone()));
            let saved = remembered.or_else(|| read(Kind::Saved));
            events.extend(self.event(Kind::Token, TOKEN, saved.is_some()));
            saved.unwrap_or_else(|| (generate().into(), Rotation::default()))
        });
        let read = |kind| {
            let data = self.stored.get(&kind)?;
            let raw =
                || Secret::new(&without_nul(data.get(PASSWORD).filter(|_| is_raw_valid)?)).ok();
            password_in(data).or_else(raw)
        };
        let auth = self.cluster.spec.auth.as_ref();
        let password = auth.is_some_and(|it| it.existing_secret.is_none()).then(|| {
            read(Kind::Password).unwrap_or_else(|| {
                let remembered = self.remembered.and_then(|it| it.password.clone());
                let saved = remembered.or_else(|| read(Kind::Saved));
                events.extend(self.event(Kind::Password, PASSWORD, saved.is_some()));
                saved.unwrap_or_else(&generate)
            })
        });
        (Credentials { tokens, rotation, password }, events)
    }

    fn event(&self, kind: Kind, key: &str, is_restored: bool) -> Option<Event> {
        let name = kind.name(self.cluster.names());
        if is_restored {
            let remedy = match kind {
                Kind::Token => format!("set the annotation {} on the KvCluster", crd::ROTATE_TOKEN),
                _ => "edit the Secret".to_owned(),
            };
            let note = format!(
                "Secret {name} was deleted or invalid, so its previous {key} was restored; to \
                 change the {key}, {remedy}"
            );
            return Some(events::warning("SecretRestored", "Secure", &note));
        }
        let note = format!("generated a new {key} in Secret {name}; any earlier one stops working");
        self.has_run.then(|| events::warning("SecretGenerated", "Secure", &note))
    }
}

impl Credentials {
    /// The desired Secrets. Other keys, and the encoding of unchanged values, stay as stored.
    pub(crate) fn secrets(&self, stored: &Secrets) -> Secrets {
        let contents = |kind| stored.get(&kind).cloned().unwrap_or_default();
        let mut secrets = Secrets::from([(Kind::Token, self.with_tokens(contents(Kind::Token)))]);
        if self.password.is_some() {
            secrets.insert(Kind::Password, self.with_password(contents(Kind::Password)));
        }
        secrets.insert(Kind::Saved, self.with_password(self.with_tokens(Data::new())));
        secrets
    }

    fn with_tokens(&self, mut data: Data) -> Data {
        if tokens_in(&data).as_ref() != Some(&self.tokens) {
            data.insert(TOKEN.to_owned(), self.tokens.encode());
        }
        if rotation_in(&data) != self.rotation {
            let rotation = serde_json::to_vec(&self.rotation).unwrap_or_default();
            data.insert(ROTATION.to_owned(), rotation);
        }
        data
    }

    fn with_password(&self, mut data: Data) -> Data {
        if let Some(password) = &self.password
            && password_in(&data) != self.password
        {
            data.insert(PASSWORD.to_owned(), password.reveal().to_vec());
        }
        data
    }
}

fn tokens_in(data: &Data) -> Option<Tokens> {
    Tokens::decode(data.get(TOKEN)?).ok()
}

/// Earlier releases read UTF-16 without a byte order mark. For ASCII, this gives the same value.
fn without_nul(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().copied().filter(|byte| *byte != 0).collect()
}

/// One token on each line, in any encoding.
fn raw_tokens(bytes: &[u8]) -> Option<Tokens> {
    let mut lines = bytes.trim_ascii().splitn(2, |byte| *byte == b'\n').map(Secret::new);
    Some(Tokens { primary: lines.next()?.ok()?, secondary: lines.next().transpose().ok()? })
}

fn rotation_in(data: &Data) -> Rotation {
    data.get(ROTATION).and_then(|it| serde_json::from_slice(it).ok()).unwrap_or_default()
}

fn password_in(data: &Data) -> Option<Secret> {
    Secret::decode(data.get(PASSWORD)?).ok()
}
