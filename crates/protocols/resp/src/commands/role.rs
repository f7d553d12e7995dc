//! Pure. The roles of users, which are named sets of ACL rules.

use std::fmt;
use std::sync::{Arc, LazyLock};

use super::{Operation, Rules};

/// What libraries send when they connect, although Redis counts it as administration.
const CONNECTING: &str = "+client|list +client|no-evict +cluster +config|get +module|list +role";
const WRITE: &str = "~* &* +@all -@admin -flushall -flushdb -script|flush -script|kill";

/// What a user may do. Over HTTP, each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Reads statistics, but no keys.
    Monitor,
    /// Reads keys and the cluster's status.
    Read,
    /// Also writes keys.
    Write,
    /// Also empties databases, changes the cluster, and sees other clients' commands.
    Admin,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 4] = [Self::Monitor, Self::Read, Self::Write, Self::Admin];
    /// The roles that can use keys, from the weakest to the strongest.
    pub const WITH_KEYS: [Self; 3] = [Self::Read, Self::Write, Self::Admin];

    /// The role's name in a users file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Monitor => "monitor",
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    fn definition(self) -> String {
        match self {
            Self::Monitor => format!(
                "+@connection -client|kill -client|unblock -client|tracking {CONNECTING} \
                 +@transaction +acl|whoami +dbsize +info +latency -latency|reset +sentinel \
                 +slowlog -slowlog|reset +time"
            ),
            Self::Read => format!("{WRITE} -@write -function|kill -publish -spublish {CONNECTING}"),
            Self::Write => format!("{WRITE} {CONNECTING}"),
            Self::Admin => "~* &* +@all".to_owned(),
        }
    }

    /// The rules that the role stands for.
    pub fn rules(self) -> &'static Arc<Rules> {
        static RULES: LazyLock<[Arc<Rules>; 4]> = LazyLock::new(|| {
            let parse = |role: Role| Rules::parse(&role.definition()).expect("valid rules");
            Role::ALL.map(|role| Arc::new(parse(role)))
        });
        let [monitor, read, write, admin] = &*RULES;
        match self {
            Self::Monitor => monitor,
            Self::Read => read,
            Self::Write => write,
            Self::Admin => admin,
        }
    }

    /// The weakest role with keys that may run the operation. Any of them may run a script, but
    /// that of a reader runs as with `EVAL_RO`.
    pub fn needed_for(operation: Operation) -> Self {
        let mut roles = Self::WITH_KEYS.into_iter();
        roles.find(|role| role.rules().allows(operation)).unwrap_or(Self::Admin)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
