//! Shell. Counts the RESP connections of each user, so that they can be limited.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The number of connections of each user who has any. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct UserClients(Arc<Mutex<BTreeMap<String, usize>>>);

/// Counts one connection of a user, until it is dropped.
#[derive(Debug)]
pub(crate) struct UserPermit {
    clients: UserClients,
    user: String,
}

impl UserClients {
    /// Counts another connection, unless the user has `limit` already.
    pub(crate) fn acquire(&self, user: &str, limit: usize) -> Option<UserPermit> {
        let mut counts = self.0.lock();
        let count = counts.get(user).copied().unwrap_or(0);
        (count < limit).then(|| {
            counts.insert(user.to_owned(), count + 1);
            UserPermit { clients: self.clone(), user: user.to_owned() }
        })
    }

    /// The user with the most connections, and their number.
    pub(crate) fn top_user(&self) -> Option<(String, usize)> {
        let counts = self.0.lock();
        counts.iter().max_by_key(|(_, count)| **count).map(|(user, count)| (user.clone(), *count))
    }
}

impl UserPermit {
    pub(crate) fn user(&self) -> &str {
        &self.user
    }
}

impl Drop for UserPermit {
    fn drop(&mut self) {
        let mut counts = self.clients.0.lock();
        match counts.get_mut(&self.user) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                counts.remove(&self.user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_counts_for_its_user_until_it_ends() {
        let clients = UserClients::default();
        let permits = ["a", "b", "b", "b"].map(|user| clients.acquire(user, 2));
        assert_eq!(permits.each_ref().map(Option::is_some), [true, true, true, false]);
        assert_eq!(clients.top_user(), Some(("b".to_owned(), 2)));
        drop(permits);
        assert_eq!(clients.top_user(), None);
    }
}
