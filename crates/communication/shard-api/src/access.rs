//! Shell. What a shard or router requires of its clients and of the cluster's other processes.

use resp::redis::PasswordCheck;

use crate::secret::SecretFile;
use crate::token::Token;

/// The credentials that a shard or router requires. By default it requires none.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The token with which the coordinator, shards and routers authenticate to each other.
    pub token: Option<Token>,
    /// The password that clients must provide.
    pub password: Option<SecretFile>,
    /// The TLS settings for connections within the cluster.
    pub tls: net::Tls,
}

impl Access {
    /// Whether `given` matches the token, or no token is required.
    pub fn admits(&self, given: Option<&[u8]>) -> bool {
        self.token.as_ref().is_none_or(|token| given.is_some_and(|given| token.matches(given)))
    }

    /// Checks a client's name and password. None is correct if no password is configured.
    pub fn check_password(&self, name: &[u8], given: &[u8]) -> PasswordCheck {
        self.password.as_ref().map_or(PasswordCheck::Incorrect, |it| it.check(name, given))
    }
}
