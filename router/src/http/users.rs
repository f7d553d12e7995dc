//! Shell. The load of each user, summed over all routers, for the status and the console.

use std::time::Duration;

use resp::Command;
use resp::commands::Rights;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Api;
use super::access::check;
use crate::metrics::users::UserLoad;
use crate::peers::message::Request;

/// Routers that take longer are left out. They are reached through a shard, which may be blocked.
const TIMEOUT: Duration = Duration::from_millis(500);

/// A user who is connected, or has been active recently.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserStatus {
    /// The user's name.
    pub name: String,
    /// The load through all routers that have responded.
    #[serde(flatten)]
    pub load: UserLoad,
}

/// The load of the users.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserList {
    /// The users that the caller may see, the most expensive first.
    pub users: Vec<UserStatus>,
    /// Whether some router or thread did not respond, so that users or load may be missing.
    #[serde(rename = "users_partial")]
    pub is_partial: bool,
}

/// Whether these rights show the load of other users, as they show their connections.
pub(super) fn sees_others(rights: &Rights) -> bool {
    rights.sees_other_users() && check(rights, 0, &[Command::new(&["CLIENT", "LIST"])]).is_ok()
}

/// Lists the users that the user with the ID `viewer` may see.
pub(super) async fn list(api: &Api, viewer: u32, rights: &Rights) -> UserList {
    if !api.0.router.accounts.has_users() {
        return UserList::default();
    }
    let deadline = Instant::now() + TIMEOUT;
    let response = api.0.router.peers.request(Request::Users, deadline).await;
    let mut names = api.0.router.accounts.names();
    let sees_others = sees_others(rights);
    let visible = response.users.into_iter().filter(|(id, _)| sees_others || *id == viewer);
    let mut users = Vec::from_iter(
        visible.filter_map(|(id, load)| Some(UserStatus { name: names.remove(&id)?, load })),
    );
    let cost = |user: &UserStatus| user.load.execution_seconds_per_second;
    users.sort_by(|one, other| cost(other).total_cmp(&cost(one)));
    UserList { users, is_partial: response.is_partial }
}
