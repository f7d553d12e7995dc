//! Pure. Whether a connection is authenticated, and as which user.

use std::borrow::Cow;
use std::sync::LazyLock;

use ring::DatabaseSet;

use super::errors::PASSWORD_UNAVAILABLE;
use crate::commands::{Rights, Role};

/// The user of a client that sends only a password, or needs none.
pub const DEFAULT_USER: &str = "default";

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user's name.
    pub name: Cow<'static, str>,
    /// The [ID](Self::id_of) of that name.
    pub id: u32,
    /// What the user may do.
    pub rights: Rights,
    /// Where the user is defined, and so which changes apply.
    pub origin: Origin,
}

/// Where a user is defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// By the single password, or by the lack of any login.
    Password,
    /// In the users file.
    File,
    /// By ACL SETUSER. The login lasts as long as the router's lease with this number.
    Stored(u32),
    /// In either way, without a password and without access. The login ends if the user gets some.
    Probe,
}

/// The user of the single password, and of a server that requires none.
impl Default for User {
    fn default() -> Self {
        Self {
            name: Cow::Borrowed(DEFAULT_USER),
            id: Self::id_of(DEFAULT_USER.as_bytes()),
            rights: Rights::of(Role::Admin),
            origin: Origin::Password,
        }
    }
}

impl User {
    /// Identifies a user in requests to shards. It is the FNV-1a hash of the name, so all routers
    /// agree on it.
    pub const fn id_of(mut name: &[u8]) -> u32 {
        let mut hash = 0x811c_9dc5_u32;
        while let [byte, rest @ ..] = name {
            hash = (hash ^ *byte as u32).wrapping_mul(0x0100_0193);
            name = rest;
        }
        hash
    }
}

/// The result of checking a user's name and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordCheck {
    /// The password is this user's.
    Correct(User),
    /// The password is incorrect, or there is no such user.
    Incorrect,
    /// The configured password cannot be read at the moment.
    Unavailable,
    /// The password is correct, but the user cannot log in for this reason.
    Refused(String),
}

/// The authentication state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// No password is required.
    Open,
    /// The client has not authenticated yet.
    Locked,
    /// The client has authenticated.
    Authenticated,
}

/// The user as whom a connection runs.
#[derive(Clone, Debug)]
pub(super) struct Login {
    pub(super) stage: Stage,
    pub(super) user: User,
}

impl Login {
    pub(super) fn open() -> Self {
        Self { stage: Stage::Open, user: User::default() }
    }

    /// A locked client has no database, so RESET never widens its rights.
    pub(super) fn locked() -> Self {
        static RIGHTS: LazyLock<Rights> =
            LazyLock::new(|| Rights::confined(Role::Read, DatabaseSet::EMPTY));
        Self { stage: Stage::Locked, user: User { rights: RIGHTS.clone(), ..User::default() } }
    }

    pub(super) const fn of(user: User) -> Self {
        Self { stage: Stage::Authenticated, user }
    }

    /// Authenticates the client. A failed attempt changes nothing.
    pub(super) fn attempt(
        &mut self,
        name: &[u8],
        password: &[u8],
        check: impl FnOnce(&[u8], &[u8]) -> PasswordCheck,
    ) -> Result<(), Cow<'static, str>> {
        if self.stage == Stage::Open {
            return if name == DEFAULT_USER.as_bytes() {
                Ok(())
            } else {
                Err(WRONG_PASSWORD.into())
            };
        }
        match check(name, password) {
            PasswordCheck::Correct(user) => {
                *self = Self::of(user);
                Ok(())
            }
            PasswordCheck::Incorrect => Err(WRONG_PASSWORD.into()),
            PasswordCheck::Unavailable => Err(PASSWORD_UNAVAILABLE.into()),
            PasswordCheck::Refused(reason) => Err(format!("ERR {reason}").into()),
        }
    }
}
