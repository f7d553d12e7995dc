//! Pure. Builds and parses the URLs of ringkv's endpoints. Internal URLs always have the scheme
//! `http`, because the TLS mode decides how they are reached.

use std::fmt::Display;

use hyper::Uri;

const PREFIX: &str = "http://";

/// The URL of the HTTP server at `host:port`, without a trailing slash.
pub fn url_of(address: impl Display) -> String {
    format!("{PREFIX}{address}")
}

/// The URL without trailing slashes, so that a path can be appended. `None` if it has a query, has
/// no host, or its scheme is neither `http` nor `https`.
pub fn base_url(url: &str) -> Option<&str> {
    parse(url).map(|_| url.trim_end_matches('/'))
}

/// Whether the URL's scheme is `https`.
pub fn is_https(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("https"))
}

/// The `host:port` of an internal base URL. `None` if it has a path, or the scheme `https`.
pub fn address_of(url: &str) -> Option<String> {
    let uri = parse(url).filter(|uri| uri.path() == "/" && !is_https(url))?;
    uri.authority().map(ToString::to_string)
}

/// The inverse of [`url_of`]. It validates nothing, and accepts a bare `host:port` too.
pub fn without_scheme(url: &str) -> &str {
    url.strip_prefix(PREFIX).unwrap_or(url).trim_end_matches('/')
}

fn parse(url: &str) -> Option<Uri> {
    let uri: Uri = url.parse().ok()?;
    let is_base = matches!(uri.scheme_str(), Some("http" | "https")) && uri.query().is_none();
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

    #[test]
    fn only_a_base_url_may_use_https() {
        assert_eq!(base_url("https://kv:8080/"), Some("https://kv:8080"));
        assert_eq!(address_of("https://kv:8080/"), None);
        assert_eq!(base_url("rediss://kv:6379"), None);
        assert!(is_https("HTTPS://kv") && !is_https("http://kv/https://"));
    }
}
