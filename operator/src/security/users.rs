//! Pure. The routers' copy of the users, which only ever receives a file that they can parse,
//! even after a rollback.

use crd::condition_reasons as reason;
use ring::ClusterVersion;
use shard_api::Users;

use super::supplied::Supplied;
use super::{Data, Input, Kind};
use crate::build::USERS;
use crate::condition::ConditionState;

const NO_USERS: &[u8] = b"# No users.\n";

/// Returns the contents of the copy, if there should be one, and the condition `Users`.
pub(super) fn decide(input: Input<'_>) -> (Option<Data>, Option<ConditionState>) {
    let copy = |bytes: &[u8]| {
        // Routers report a blank file as a mistake, unlike one with a comment.
        let bytes = if bytes.is_empty() { b"\n" } else { bytes };
        Some(Data::from([(USERS.to_owned(), bytes.to_vec())]))
    };
    let stored = input.stored.get(&Kind::Users);
    let Some(auth) = &input.cluster.spec.auth else {
        // Routers with the previous template need the users until they have been replaced.
        let name = Kind::Users.name(input.cluster.names());
        let is_mounted = input.peers.iter().any(|peer| peer.secrets.contains(&name));
        return (copy(NO_USERS).filter(|_| stored.is_some() && !is_mounted), None);
    };
    let Some(name) = &auth.users_secret else { return (copy(NO_USERS), None) };
    let secret = Supplied::new(input, "auth.usersSecret", name);
    // An earlier release may have copied a line that is invalid now. It must not lock out the rest.
    let last = stored.and_then(|it| it.get(USERS)).map(|it| Users::without_invalid_lines(it));
    let last = last.as_deref();
    let version = input.cluster.stored_version.unwrap_or_else(|| assumed_version(input, last));
    let checked = secret.value(USERS).and_then(|bytes| {
        check(bytes, version).map(|()| bytes).map_err(|error| secret.invalid(error))
    });
    match checked {
        Ok(bytes) => {
            let message = format!("the routers were given the users in Secret {name}");
            (copy(bytes), Some(ConditionState::yes(reason::USERS_ACCEPTED, message)))
        }
        Err(why) => {
            let last = last.filter(|it| check(it, version).is_ok());
            let bytes = last.or((!input.is_new).then_some(NO_USERS));
            (bytes.and_then(copy), Some(ConditionState::no(reason::INVALID_SECRET, why)))
        }
    }
}

/// The version to check against while the status has no ring. That is normal in a new cluster. But
/// a running one may have lost its status, so a copy that the previous release can read stays so.
fn assumed_version(input: Input<'_>, last: Option<&[u8]>) -> ClusterVersion {
    if !input.is_new && last.is_none_or(|it| check(it, ClusterVersion::BASELINE).is_ok()) {
        return ClusterVersion::BASELINE;
    }
    input.cluster.pinned_version.unwrap_or(ClusterVersion::NEWEST)
}

/// Checks that every release that can run a cluster of this version accepts the file. The error is
/// a message for the user.
fn check(bytes: &[u8], version: ClusterVersion) -> Result<(), String> {
    let users = Users::parse(bytes).map_err(|error| error.to_string())?;
    let Some(line) = users.first_confined_line() else { return Ok(()) };
    let why = || format!("line {line}: roles that name databases need cluster version 0.4");
    (version >= ClusterVersion::V0_4).then_some(()).ok_or_else(why)
}
