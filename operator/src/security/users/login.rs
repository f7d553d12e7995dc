//! Pure. The operator's own admin, as whom its Jobs and the kubectl plugin log in. A users file can
//! restrict `default`, and with it the single password.
//!
//! A password is handed out only once the routers have loaded it, and stays in their file for as
//! long as a Job may still use it.

use crd::ROTATE_TOKEN;
use crd::names::{Component, OPERATOR_USER};
use serde::{Deserialize, Serialize};
use shard_api::Secret;
use shell::text;

use crate::security::Input;
use crate::security::rollout::MAX_PROPAGATION;

/// The length of a generated password, in hexadecimal digits.
const PASSWORD_BYTES: usize = 64;
/// The length of the line with two passwords, including the line breaks around it.
pub(super) const MAX_LINE_BYTES: usize =
    "\n admin\n".len() + OPERATOR_USER.len() + 2 * (1 + PASSWORD_BYTES);

/// The passwords of the operator's user, of which there are at most two.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Login {
    /// The password that Jobs were given before, and until when, in Unix seconds.
    retired: Option<(String, i64)>,
    /// The password that Jobs are given.
    current: Option<String>,
    /// The password that the routers are loading.
    next: Option<String>,
    /// The value of [`ROTATE_TOKEN`] when the newest password was generated.
    request: String,
}

impl Login {
    pub(super) fn current(&self) -> Option<Secret> {
        Secret::new(self.current.as_ref()?.as_bytes()).ok()
    }

    pub(super) fn next(&self) -> Option<Secret> {
        Secret::new(self.next.as_ref()?.as_bytes()).ok()
    }

    pub(super) fn is_absent(&self) -> bool {
        self.passwords().next().is_none()
    }

    /// Whether the line is valid, which it need not be after someone has edited the Secret.
    pub(super) fn is_valid(&self) -> bool {
        let is_generated =
            |it: &str| it.len() == PASSWORD_BYTES && it.bytes().all(|it| it.is_ascii_hexdigit());
        self.passwords().count() <= 2 && self.passwords().all(is_generated)
    }

    fn passwords(&self) -> impl Iterator<Item = &str> {
        let retired = self.retired.as_ref().map(|(password, _)| password);
        retired.into_iter().chain(&self.current).chain(&self.next).map(String::as_str)
    }

    /// Takes the steps that change the line.
    pub(super) fn prepare(&mut self, input: Input<'_>, is_needed: bool) {
        // The time counts from when the Secret has the new password.
        if let Some((password, since)) = &mut self.retired
            && self.current.is_some()
            && input.published_password == Some(password.as_bytes())
        {
            *since = input.now;
        }
        // A Job reads its password once. The archiver reads it again after a refusal.
        let secret = input.cluster.names().operator_login_secret();
        let mut jobs = input.peers.iter().filter(|it| it.component != Component::Archiver);
        if !jobs.any(|job| job.secrets.contains(&secret)) {
            self.retired.take_if(|(_, since)| input.now >= since.saturating_add(MAX_PROPAGATION));
        }
        let request = input.requests.get(ROTATE_TOKEN).map_or("", String::as_str);
        let is_requested = !request.is_empty() && request != self.request;
        let is_due = self.current.is_none() || is_requested && self.retired.is_none();
        if !is_needed {
            self.next = None;
        } else if is_due && self.next.is_none() {
            self.next = Some(String::from_utf8_lossy(input.random_password.reveal()).into_owned());
            request.clone_into(&mut self.request);
        }
    }

    /// Takes the steps that have waited for the routers to load the file. The line stays the same.
    pub(super) fn confirm(&mut self, is_needed: bool, now: i64) {
        if self.next.is_some() || !is_needed && self.retired.is_none() {
            let replaced = std::mem::replace(&mut self.current, self.next.take());
            self.retired = replaced.map(|password| (password, now)).or(self.retired.take());
        }
    }

    /// Unlike an ACL line, one with a role is valid in every release and at every cluster version.
    fn line(&self) -> Option<String> {
        let passwords = Vec::from_iter(self.passwords()).join(" ");
        (!self.is_absent()).then(|| format!("\n{OPERATOR_USER} admin {passwords}\n"))
    }

    /// The routers' file with these users.
    pub(super) fn append_to(&self, users: &[u8]) -> Vec<u8> {
        match self.line().zip(text::decode(users).ok()) {
            Some((line, users)) => format!("{users}{line}").into_bytes(),
            None => users.to_vec(),
        }
    }

    /// The users in a file from [`Self::append_to`].
    pub(super) fn strip_from<'a>(&self, file: &'a [u8]) -> &'a [u8] {
        self.line().and_then(|line| file.strip_suffix(line.as_bytes())).unwrap_or(file)
    }
}
