//! Pure. Protects against cross-site request forgery: a web page that the user merely has open must
//! not be able to change the cluster through the user's browser.

use std::net::IpAddr;

use axum::http::header::{HOST, HeaderMap, HeaderValue, ORIGIN};
use axum::http::{Method, Uri};

use crate::Problem;

const FOREIGN_ORIGIN_DETAIL: &str = "a web page may only make changes if it was served from this \
    same address, using an IP address or localhost; a proxy that authenticates its clients can \
    remove the Origin and Sec-Fetch-Site headers";

/// Rejects cross-origin browser requests unless they are read-only. Other clients are unaffected,
/// because they send neither `Origin` nor `Sec-Fetch-Site`.
///
/// An `Origin` is trusted only if its host is an IP address or `localhost`, because any other name
/// could have been pointed at this server by DNS rebinding.
///
/// # Errors
/// Returns a problem with status 403.
pub fn check_origin(method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
    let is_read_only = [Method::GET, Method::HEAD, Method::OPTIONS].contains(method);
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| uri.authority().map(|authority| authority.as_str()));
    let mut origins = headers.get_all(ORIGIN).iter().peekable();
    let is_same_origin = if origins.peek().is_some() {
        host.is_some_and(|host| {
            is_ip_or_localhost(host) && origins.all(|origin| origin_matches(origin, host))
        })
    } else {
        let site = headers.get("sec-fetch-site");
        site.is_none_or(|site| site == "same-origin" || site == "none")
    };
    if is_read_only || is_same_origin {
        return Ok(());
    }
    Err(Problem::new(403, "foreign origin", FOREIGN_ORIGIN_DETAIL))
}

fn origin_matches(origin: &HeaderValue, host: &str) -> bool {
    let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    authority.is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host))
}

/// Whether `host`, which may include a port, is an IP address or `localhost`.
fn is_ip_or_localhost(host: &str) -> bool {
    let Ok(authority) = host.parse::<axum::http::uri::Authority>() else { return false };
    let name = authority.host();
    let ip = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    name.eq_ignore_ascii_case("localhost") || ip.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use axum::http::header::HeaderName;

    use super::*;

    #[track_caller]
    fn check(method: &Method, lines: &[&str], passes: bool) {
        let header = |line: &&str| {
            let (name, value) = line.split_once(": ").unwrap();
            (HeaderName::from_bytes(name.as_bytes()).unwrap(), value.parse().unwrap())
        };
        let headers = lines.iter().map(header).collect();
        let checked = check_origin(method, &Uri::from_static("/scale"), &headers);
        assert_eq!(checked.is_ok(), passes, "{method} {lines:?}");
    }

    #[test]
    fn non_browser_and_same_origin_requests_are_allowed() {
        check(&Method::POST, &[], true);
        check(&Method::POST, &["host: kv.example.org", "content-type: text/plain"], true);
        check(&Method::POST, &["host: localhost", "sec-fetch-site: none"], true);
        for host in ["localhost:8080", "127.0.0.1:8080", "[::1]:8080", "10.0.0.7", "LOCALHOST"] {
            let (host, origin) = (format!("host: {host}"), format!("origin: http://{host}"));
            check(&Method::PUT, &[&host, &origin], true);
            check(&Method::PUT, &[&host, &origin, "sec-fetch-site: same-origin"], true);
        }
    }

    #[test]
    fn cross_origin_requests_may_only_read() {
        let host = "host: localhost:8080";
        for origin in [
            "http://example.org",
            "null",
            "http://localhost:3000",
            "http://127.0.0.1:8080",
            "http://localhost:8080.example.org",
            "localhost:8080",
            "",
        ] {
            let origin = format!("origin: {origin}");
            for method in [Method::POST, Method::PUT, Method::DELETE, Method::PATCH] {
                check(&method, &[host, &origin], false);
            }
            check(&Method::GET, &[host, &origin], true);
            check(&Method::HEAD, &[host, &origin], true);
        }
        for lines in [
            &[host, "sec-fetch-site: cross-site"][..],
            &[host, "sec-fetch-site: same-site"],
            &[host, "origin: http://localhost:8080", "origin: http://a"],
            &["origin: http://localhost:8080"],
            // Names that are open to DNS rebinding.
            &["host: example.org", "origin: http://example.org"],
            &["host: localhost.example.org", "origin: http://localhost.example.org"],
            &["host: 127.0.0.1.example:8080", "origin: http://127.0.0.1.example:8080"],
        ] {
            check(&Method::POST, lines, false);
        }
    }
}
