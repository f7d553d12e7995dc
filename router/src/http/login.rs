//! Shell. Authenticates HTTP clients: `Basic` or a certificate for any user, or `Bearer` for the
//! default user. Without logins, checks the host name instead.

use axum::extract::{Request, State};
use axum::http::header::{self, HeaderValue};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use net::http::{CertificateName, PeerAddress};
use resp::redis::{Announcement, DEFAULT_USER, PasswordCheck, User};
use shard_api::{HostNames, MAX_SECRET_BYTES, credentials};

use super::access::forbidden;
use super::{Api, HttpError};
use crate::accounts::Attempt;
use crate::audit::{Action, Caller, Class, SUCCEEDED};
use crate::{Config, Source};

/// Maximum length of the Authorization header, which holds the encoded user and password.
const MAX_CREDENTIALS_BYTES: usize = 4 * MAX_SECRET_BYTES;

/// Middleware that authenticates the client if necessary, and adds its user to the request.
pub(super) async fn check(State(api): State<Api>, mut request: Request, next: Next) -> Response {
    let router = &api.0.router;
    let peer = request.extensions().get::<PeerAddress>().and_then(|peer| peer.0);
    let address = peer.map(|address| address.to_string()).unwrap_or_default();
    let program = request.headers().get(header::USER_AGENT).map(HeaderValue::as_bytes);
    let mut caller = Caller::new("HTTP", address, program.unwrap_or_default());
    let user = if !router.accounts.are_required() {
        User::default()
    } else if let Some((name, password)) = login(request.headers()) {
        // Clients of the single password may send any name, even after users have been added.
        let attempt =
            Attempt { host: caller.host(), name: &name, password: &password, ignores_name: true };
        match router.authenticate(attempt, &caller).await {
            PasswordCheck::Correct(user) => user,
            PasswordCheck::Refused(reason) => return forbidden(reason).into_response(),
            PasswordCheck::Incorrect => return refuse("wrong password"),
            PasswordCheck::Unavailable => return unavailable(),
        }
    } else {
        let name = request.extensions().get::<CertificateName>().map(|name| name.0.clone());
        match router.implicit_user(name.as_deref(), || caller.clone()).await {
            Some(user) if user.name != DEFAULT_USER || user.rights.rules().have_access() => user,
            // Also if `default` may only PING: a browser asks for a login only after a 401.
            _ => return refuse("password required"),
        }
    };
    // A web page could reach a user who needs no password by DNS rebinding.
    if router.accounts.needs_no_password(&user.name)
        && let Err(problem) = api.0.host_names.check(&request)
    {
        return problem.into_response();
    }
    caller.user = user.name.to_string();
    if api.0.audits_logins {
        let login = Action::named(Action::LOGIN);
        router.metrics.audit.start(caller.clone(), login, Class::Repeated).finish(SUCCEEDED);
    }
    request.extensions_mut().insert((api, user));
    request.extensions_mut().insert(caller);
    next.run(request).await
}

/// The names under which a router without logins serves data.
pub(super) fn host_names(config: &Config) -> HostNames {
    let announced = match &config.discovery.announcement {
        Announcement::LocalAddress => None,
        Announcement::Service(it) | Announcement::Fixed(it) => Some(it.host.clone()),
    };
    HostNames { announced, is_in_pod: !matches!(config.source, Source::Coordinator(_)) }
}

/// The user's name and password in the Authorization header.
fn login(headers: &HeaderMap) -> Option<(Vec<u8>, Vec<u8>)> {
    let value = headers.get(header::AUTHORIZATION)?.as_bytes();
    if value.len() > MAX_CREDENTIALS_BYTES {
        return None;
    }
    if let Some(password) = credentials(value, "Bearer") {
        return Some((DEFAULT_USER.into(), password.to_vec()));
    }
    let decoded = STANDARD.decode(credentials(value, "Basic")?).ok()?;
    let mut parts = decoded.splitn(2, |byte| *byte == b':').map(<[u8]>::to_vec);
    parts.next().zip(parts.next())
}

fn unavailable() -> Response {
    let detail = "the password cannot be checked now; see the router's log for the cause";
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "password unknown", detail).into_response()
}

fn refuse(title: &str) -> Response {
    let detail = "use basic authentication with a user's name and password, or send \
                  Authorization: Bearer <password> for the default user";
    let mut response = HttpError::new(StatusCode::UNAUTHORIZED, title, detail).into_response();
    // Chromium ignores a header line that has more than one challenge.
    for challenge in ["Basic realm=\"ringkv\"", "Bearer"] {
        response
            .headers_mut()
            .append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_schemes_carry_a_name_and_a_password() {
        let check = |value: &str, expected: Option<(&str, &str)>| {
            let value = value.parse().expect("a value");
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value)]);
            assert_eq!(
                login(&headers),
                expected.map(|(name, password)| (name.into(), password.into()))
            );
        };
        check("Bearer secret", Some(("default", "secret")));
        check("Basic YW55OnNlY3JldA==", Some(("any", "secret")));
        check("basic OnNlOmNyZXQ=", Some(("", "se:cret")));
        check("Basic c2VjcmV0", None);
        check("Basic ?", None);
        check("Digest secret", None);
        let longest = "x".repeat(MAX_CREDENTIALS_BYTES - "Bearer ".len());
        check(&format!("Bearer {longest}"), Some(("default", &longest)));
        check(&format!("Bearer {longest}x"), None);
        assert_eq!(login(&HeaderMap::new()), None);
    }
}
