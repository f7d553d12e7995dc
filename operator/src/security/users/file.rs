//! Pure. Decides which lines of `auth.usersSecret` the routers get.

use crd::condition_reasons as reason;
use crd::names::OPERATOR_USER;
use ring::{ClusterVersion, Feature};
use shard_api::{MAX_USERS_FILE_BYTES, NoPassword, Users};
use shell::text;

use super::login::MAX_LINE_BYTES;
use super::previous;
use crate::build::USERS;
use crate::condition::ConditionState;
use crate::security::Input;
use crate::security::supplied::Supplied;

/// Routers report a blank file as a mistake, unlike one with a comment.
pub(super) const NO_USERS: &[u8] = b"# No users.\n";
/// Limit on the users in UTF-8, which leaves room for the operator's login.
const MAX_USERS_BYTES: usize = MAX_USERS_FILE_BYTES - MAX_LINE_BYTES;

/// Which valid lines a cluster cannot take.
struct Limits {
    version: ClusterVersion,
    are_routers_current: bool,
}

/// Returns the users for the routers, and what is wrong with the Secret `name`. `old` are the users
/// that the routers were last given. Only a new cluster can be left without any.
pub(super) fn select(
    input: Input<'_>,
    name: &str,
    old: Option<&[u8]>,
    are_routers_current: bool,
) -> (Option<Vec<u8>>, Option<ConditionState>) {
    let version = input.cluster.stored_version.or(input.cluster.pinned_version);
    let limits = Limits { version: version.unwrap_or(ClusterVersion::NEWEST), are_routers_current };
    let secret = Supplied::new(input, "auth.usersSecret", name);
    let (new, why) = match secret.value(USERS) {
        Ok(new) => match limits.check(new) {
            Ok(()) if new.is_empty() => return (Some(b"\n".to_vec()), None),
            Ok(()) => return (Some(new.clone()), None),
            Err(why) => (Some(new.as_slice()), secret.invalid(why)),
        },
        Err(why) => (None, why),
    };
    let is_valid_if_current = || {
        let limits = Limits { are_routers_current: true, ..limits };
        new.is_some_and(|new| limits.check(new).is_ok())
    };
    let problem = previous::inquiry(input)
        .filter(|_| is_valid_if_current())
        .unwrap_or_else(|| ConditionState::no(reason::INVALID_SECRET, why));
    let users = old.or((!input.is_new).then_some(NO_USERS)).map(|old| {
        // Such routers read some lines differently, and may use a file that is invalid now.
        if input.cluster.runs_earlier_release() {
            return old.to_vec();
        }
        let old = limits.repair(old, NO_USERS);
        new.map(|new| limits.repair(new, &old)).filter(|it| can_take_login(it)).unwrap_or(old)
    });
    (users, Some(problem))
}

/// Whether the operator's line can be added to these users.
pub(super) fn can_take_login(users: &[u8]) -> bool {
    fits(users) && Users::parse(users).is_ok()
}

fn fits(users: &[u8]) -> bool {
    text::decode(users).is_ok_and(|it| it.len() <= MAX_USERS_BYTES)
}

impl Limits {
    /// The error is a message for the user.
    fn check(&self, bytes: &[u8]) -> Result<(), String> {
        let users = Users::parse(bytes).map_err(|error| error.to_string())?;
        if !fits(bytes) {
            return Err(format!(
                "it is larger than {MAX_USERS_BYTES} bytes in UTF-8; remove users or comments"
            ));
        }
        self.refusal(&users).map_or(Ok(()), Err)
    }

    fn refusal(&self, users: &Users) -> Option<String> {
        if users.get(OPERATOR_USER).is_some() {
            return Some(format!(
                "the name {OPERATOR_USER} is reserved for the operator; remove its line, or rename \
                 the user"
            ));
        }
        // A held cluster may have routers of 0.3.0, which do not start with such a role.
        let confined = users.first_confined_line().filter(|_| self.version < ClusterVersion::V0_4);
        if let Some(line) = confined {
            return Some(format!(
                "line {line}: a role that names databases needs spec.clusterVersion \"0.5\""
            ));
        }
        // After a rollback, routers of 0.5.0 would not start with such a line.
        let acl = users.first_acl_line().zip(self.version.require(Feature::AclRules).err());
        if let Some((line, reason)) = acl {
            return Some(format!("line {line}: ACL rules and the role monitor are {reason}"));
        }
        previous::refusal(users).filter(|_| !self.are_routers_current)
    }

    /// Like [`Users::repair`], but a refused line counts as invalid too.
    fn repair(&self, new: &[u8], old: &[u8]) -> Vec<u8> {
        // No valid line ends in a comment.
        let new = self.replace_refused(new, |line| format!("{line} # refused"));
        // A repair can add an ACL line that turns a user off. Without a line, it is gone too.
        self.replace_refused(&Users::repair(&new, old, NoPassword::Refused), |_| "#".to_owned())
    }

    fn replace_refused(&self, file: &[u8], replace: impl Fn(&str) -> String) -> Vec<u8> {
        let Ok(text) = text::decode(file) else { return file.to_vec() };
        let lines = text.split_inclusive(['\n', '\r']).map(|line| {
            match Users::parse(line.as_bytes()).ok().and_then(|it| self.refusal(&it)) {
                Some(_) => replace(line.trim_end()) + "\n",
                None => line.to_owned(),
            }
        });
        String::from_iter(lines).into_bytes()
    }
}
