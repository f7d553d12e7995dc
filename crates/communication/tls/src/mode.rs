//! Pure. Which connections use TLS.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{Cause, Error};

/// How far a process has switched to TLS. Processes in adjacent modes can talk to each other, so a
/// running cluster switches one mode at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Accepts and dials plaintext.
    Off,
    /// Accepts both, and dials plaintext.
    Accept,
    /// Accepts both, and dials TLS.
    Use,
    /// Accepts and dials only TLS.
    Require,
}

impl Mode {
    /// Whether listeners accept TLS connections.
    pub const fn accepts_tls(self) -> bool {
        !matches!(self, Self::Off)
    }

    /// Whether outgoing connections use TLS.
    pub const fn dials_tls(self) -> bool {
        matches!(self, Self::Use | Self::Require)
    }

    /// Whether listeners accept plaintext connections.
    pub const fn accepts_plaintext(self) -> bool {
        !matches!(self, Self::Require)
    }

    /// The mode as the file `mode` spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Use => "use",
            Self::Require => "require",
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Mode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        [Self::Off, Self::Accept, Self::Use, Self::Require]
            .into_iter()
            .find(|mode| text.eq_ignore_ascii_case(mode.as_str()))
            .ok_or(Cause::UnknownMode.in_file("mode"))
    }
}

/// The connections that one TLS directory secures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// The routers' RESP and HTTP ports: TLS 1.2 or 1.3, with optional client certificates.
    Clients,
    /// Connections between the cluster's own processes: mutual TLS 1.3.
    Internal,
}

impl Scope {
    /// The scope's name in metrics and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Clients => "clients",
            Self::Internal => "internal",
        }
    }
}
