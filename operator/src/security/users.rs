//! Pure. The routers' copy of the users, which only ever receives a file that they can parse.

use crd::condition_reasons as reason;
use ring::{ClusterVersion, Feature};
use shard_api::{NoPassword, Users};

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
    let checked = secret.value(USERS).and_then(|bytes| {
        let users = Users::parse(bytes).map_err(|error| secret.invalid(error))?;
        // A held cluster may have routers of 0.3.0, which do not start with such a role.
        let version = input.cluster.stored_version.or(input.cluster.pinned_version);
        let version = version.unwrap_or(ClusterVersion::NEWEST);
        if let Some(line) = users.first_confined_line().filter(|_| version < ClusterVersion::V0_4) {
            return Err(secret.invalid(format_args!(
                "line {line}: a role that names databases needs spec.clusterVersion \"0.5\""
            )));
        }
        // After a rollback, routers of 0.5.0 would not start with such a line.
        match users.first_acl_line().zip(version.require(Feature::AclRules).err()) {
            Some((line, reason)) => Err(secret
                .invalid(format_args!("line {line}: ACL rules and the role monitor are {reason}"))),
            None => Ok(bytes),
        }
    });
    match checked {
        Ok(bytes) => {
            let message = format!("the routers were given the users in Secret {name}");
            (copy(bytes), Some(ConditionState::yes(reason::USERS_ACCEPTED, message)))
        }
        Err(why) => {
            // An earlier release may have copied a file that is invalid now. Its routers keep that
            // file. In those of this release, an invalid line must not lock out the other users.
            let last = stored.and_then(|it| it.get(USERS)).map(|bytes| {
                if input.cluster.runs_earlier_release() {
                    return bytes.clone();
                }
                Users::repair(bytes, b"", NoPassword::Refused)
            });
            let bytes = last.as_deref().or((!input.is_new).then_some(NO_USERS));
            (bytes.and_then(copy), Some(ConditionState::no(reason::INVALID_SECRET, why)))
        }
    }
}
