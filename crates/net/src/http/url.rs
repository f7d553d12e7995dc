//! Pure. Builds and parses the URLs of ringkv's endpoints. No other module depends on the scheme.

use std::fmt::Display;

use hyper::Uri;

const PREFIX: &str = "http://";

/// The URL of the HTTP server at `host:port`, without a trailing slash.
pub fn url_of(address: impl Display) -> String {
    format!("{PREFIX}{address}")
}

/// The URL without trailing slashes, so that a path can be appended. `None` if it has a query, has
/// no host, or its scheme is not `http`.
pub fn base_url(url: &str) -> Option<&str> {
    parse(url).map(|_| url.trim_end_matches('/'))
}

/// The `host:port` of a base URL. `None` if it has a path as well.
pub fn address_of(url: &str) -> Option<String> {
    parse(url).filter(|uri| uri.path() == "/")?.authority().map(ToString::to_string)
}

/// The inverse of [`url_of`]. It validates nothing, and accepts a bare `host:port` too.
pub fn without_scheme(url: &str) -> &str {
    url.strip_prefix(PREFIX).unwrap_or(url).trim_end_matches('/')
}

fn parse(url: &str) -> Option<Uri> {
    let uri: Uri = url.parse().ok()?;
    let is_base = uri.scheme_str() == Some("http") && uri.query().is_none();
    (is_base && uri.authority().is_some()).then_some(uri)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_round_trips_through_its_url() {
        for address in ["localhost:5000", "[::1]:80"] {
            let url = url_of(address) + "/";
            assert_eq!(address_of(&url).as_deref(), Some(address));
            assert_eq!((without_scheme(&url), without_scheme(address)), (address, address));
        }
    }

    #[test]
    fn only_a_base_url_may_have_a_path() {
        assert_eq!(base_url("http://proxy/kv/"), Some("http://proxy/kv"));
        assert_eq!(address_of("http://proxy/kv/"), None);
    }
}
