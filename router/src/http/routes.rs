//! Shell. The table of HTTP routes, each of which declares what a request needs.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, FromRequest as _, Request, State};
use axum::handler::Handler;
use axum::http::{Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, get, on};
use axum::{Extension, Router};
use bytes::Bytes;
use resp::commands::Rights;
use resp::redis::User;

use super::access::Need;
use super::{Api, HttpError, audit, login};
use crate::audit::{Action, Caller};
use crate::state::RouterState;

/// The administrative route that reads its body itself, within the memory budget.
pub(super) const PIPELINE_PATH: &str = "/pipeline";

/// Says what the request for a URI needs. It fails if the URI is invalid.
pub(super) type Declaration = fn(&Uri) -> Result<Need, HttpError>;
/// Declares a route that no command stands for, and that only an admin may therefore use.
pub(super) const ADMINISTRATION: Declaration = |_| Ok(Need::Everything);
/// Declares a route that shows statistics. Its handler must redact the names of keys.
pub(super) const STATISTICS: Declaration = |_| Ok(Need::statistics());

/// The only way to serve a handler that uses the [`Api`].
#[derive(Default)]
pub(super) struct Routes {
    guarded: Router<Api>,
    public: Router<Api>,
    /// The method and path of each route, and whether it needs a login.
    pub(super) list: Vec<(Method, &'static str, bool)>,
}

/// The user of a request, and what it needs. It is in the extensions of every authorized request.
#[derive(Clone)]
pub(super) struct Permit {
    router: Arc<RouterState>,
    pub(super) user: User,
    need: Need,
}

impl Permit {
    /// The user's current rights, if they still meet the need. They can change during a request, so
    /// a handler calls this again after each wait, before it acts.
    pub(super) fn confirm(&self) -> Result<Rights, HttpError> {
        // The next login tells a deleted user from one who cannot be confirmed at the moment.
        let rights = self.router.accounts.rights_of(&self.user).ok_or_else(|| {
            let detail = "the login is no longer valid; nothing was applied; try again";
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "login ended", detail)
        })?;
        self.need.authorize(&rights).map(|()| rights)
    }
}

impl Routes {
    /// Adds a route for the users who meet the declared need. A GET route also serves HEAD.
    pub(super) fn route<T: 'static>(
        mut self,
        method: Method,
        path: &'static str,
        declaration: Declaration,
        handler: impl Handler<T, Api>,
    ) -> Self {
        let filter = MethodFilter::try_from(method.clone())
            .unwrap_or_else(|_| unreachable!("routes use standard methods"));
        let route = on(filter, handler).route_layer(from_fn_with_state((path, declaration), guard));
        self.list.push((method, path, true));
        Self { guarded: self.guarded.route(path, route), ..self }
    }

    /// Adds a GET route that needs no login. It must change nothing, and name no key.
    pub(super) fn public<T: 'static>(
        mut self,
        path: &'static str,
        handler: impl Handler<T, Api>,
    ) -> Self {
        self.list.push((Method::GET, path, false));
        Self { public: self.public.route(path, get(handler)), ..self }
    }

    /// Limits the size of request bodies for the routes added so far.
    pub(super) fn limit_bodies(self, max_bytes: usize) -> Self {
        Self { guarded: self.guarded.layer(DefaultBodyLimit::max(max_bytes)), ..self }
    }

    /// Forbids caching the responses of the routes added so far.
    pub(super) fn no_store(self) -> Self {
        let add = async |response: Response| ([(header::CACHE_CONTROL, "no-store")], response);
        Self { guarded: self.guarded.route_layer(map_response(add)), ..self }
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.list.extend(other.list);
        let (guarded, public) =
            (self.guarded.merge(other.guarded), self.public.merge(other.public));
        Self { guarded, public, list: self.list }
    }

    pub(super) fn into_router(self, api: Api) -> Router {
        let guarded = self.guarded.route_layer(from_fn_with_state(api.clone(), login::check));
        guarded.merge(self.public).with_state(api)
    }
}

/// Middleware that follows the login. It authorizes a request, and adds it to the audit log.
async fn guard(
    State((path, declaration)): State<(&'static str, Declaration)>,
    Extension((api, user)): Extension<(Api, User)>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let router = Arc::clone(&api.0.router);
    let permit = Permit { router, user, need: declaration(request.uri())? };
    let route = Action::named(&format!("{} {path}", request.method()));
    let mut entry = audit::Entry::new(&api, caller, route);
    let response = match admit(&permit, path, request).await {
        Ok((mut request, body)) => {
            entry.start(path, &permit.need, &body);
            request.extensions_mut().insert(permit);
            next.run(request).await
        }
        Err(error) => error.into_response(),
    };
    entry.finish(&response);
    Ok(response)
}

/// Authorizes a request. Also returns the body of an administrative one, which is read here because
/// a client could delay it until its user has been revoked.
async fn admit(
    permit: &Permit,
    path: &str,
    request: Request,
) -> Result<(Request, Bytes), HttpError> {
    permit.confirm()?;
    if !matches!(permit.need, Need::Everything) || path == PIPELINE_PATH {
        return Ok((request, Bytes::new()));
    }
    let (head, body) = request.into_parts();
    let body = Bytes::from_request(Request::from_parts(head.clone(), body), &()).await;
    let body = body.map_err(|it| HttpError::new(it.status(), "unreadable body", it.body_text()))?;
    permit.confirm()?;
    Ok((Request::from_parts(head, Body::from(body.clone())), body))
}
