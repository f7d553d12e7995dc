//! Pure. Parses the URL of a source server.

use std::str::FromStr;

const DEFAULT_PORT: u16 = 6379;

/// A parsed `redis://[USER@]HOST[:PORT]`, or the same with `rediss://`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceUrl {
    /// `HOST:PORT`, with an IPv6 address in brackets.
    pub address: String,
    /// The ACL user, or `None` for the default user.
    pub user: Option<String>,
    /// Whether the scheme asks for TLS.
    pub is_tls: bool,
}

impl SourceUrl {
    /// The address without its port.
    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }
}

/// Why a URL is refused. The messages never quote the URL, because it may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The URL contains a password.
    #[error(
        "the URL must not contain a password, because other users can read command lines; put it \
         in a file and pass --source-password-file"
    )]
    Password,
    /// The URL selects a database or has options.
    #[error("the URL must not have a database, path or query; to import one database, pass --db")]
    Path,
    /// Anything else.
    #[error("the source must be an RDB file or redis[s]://[USER@]HOST[:PORT]")]
    Malformed,
}

impl FromStr for SourceUrl {
    type Err = UrlError;

    fn from_str(url: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = url.split_once("://").ok_or(UrlError::Malformed)?;
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(UrlError::Malformed),
        };
        let (user, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        if user.contains(':') {
            return Err(UrlError::Password);
        }
        let server = server.strip_suffix('/').unwrap_or(server);
        if server.contains(['/', '?', '#']) {
            return Err(UrlError::Path);
        }
        let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| UrlError::Malformed)?),
            None => (server, DEFAULT_PORT),
        };
        if host.is_empty() || (host.contains(':') && !host.starts_with('[')) {
            return Err(UrlError::Malformed);
        }
        let user = (!user.is_empty()).then(|| user.to_owned());
        Ok(Self { address: format!("{}:{port}", host.to_ascii_lowercase()), user, is_tls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_host_and_optionally_a_user_and_a_port() {
        for (url, address, user) in [
            ("redis://Old", "old:6379", None),
            ("valkey://mover@10.0.0.1:7000/", "10.0.0.1:7000", Some("mover")),
            ("redis://[::1]", "[::1]:6379", None),
            ("redis://[::1]:7000", "[::1]:7000", None),
        ] {
            let expected =
                SourceUrl { address: address.into(), user: user.map(Into::into), is_tls: false };
            assert_eq!(url.parse(), Ok(expected.clone()));
            let with_tls = url.replace("://", "s://").parse();
            assert_eq!(with_tls, Ok(SourceUrl { is_tls: true, ..expected }));
        }
    }

    #[test]
    fn other_urls_are_refused() {
        for (url, error) in [
            ("rediss://:secret@old", UrlError::Password),
            ("redis://:secret@old", UrlError::Password),
            ("redis://mover:se@cr/et@old", UrlError::Password),
            ("redis://old/3", UrlError::Path),
            ("redis://old?password=secret", UrlError::Path),
            ("http://old", UrlError::Malformed),
            ("redis://", UrlError::Malformed),
            ("redis://old:65536", UrlError::Malformed),
            ("redis://::1", UrlError::Malformed),
        ] {
            assert_eq!(url.parse::<SourceUrl>(), Err(error), "{url}");
        }
    }
}
