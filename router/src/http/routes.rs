//! Shell. A set of HTTP routes, each of which states the role that it needs.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use resp::commands::Role;
use shard_api::Problem;

use super::{Api, HttpError};

/// Routes that refuse a request unless its extensions hold a sufficient [`Role`].
#[derive(Default)]
pub(super) struct Routes {
    pub(super) router: Router<Api>,
    /// The method and path of each route, and the role that it needs.
    pub(super) list: Vec<(Method, &'static str, Role)>,
}

impl Routes {
    /// Adds a route. A GET route also serves HEAD.
    pub(super) fn route<T: 'static>(
        mut self,
        method: Method,
        path: &'static str,
        role: Role,
        handler: impl Handler<T, Api>,
    ) -> Self {
        let filter = MethodFilter::try_from(method.clone())
            .unwrap_or_else(|_| unreachable!("routes use standard methods"));
        let guarded = on(filter, handler).route_layer(from_fn_with_state(role, authorize));
        self.list.push((method, path, role));
        Self { router: self.router.route(path, guarded), ..self }
    }

    /// Limits the size of request bodies for the routes added so far.
    pub(super) fn limit_bodies(self, max_bytes: usize) -> Self {
        Self { router: self.router.layer(DefaultBodyLimit::max(max_bytes)), ..self }
    }

    /// Forbids caching the responses of the routes added so far.
    pub(super) fn no_store(self) -> Self {
        let add = async |response: Response| ([(header::CACHE_CONTROL, "no-store")], response);
        Self { router: self.router.route_layer(map_response(add)), ..self }
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.list.extend(other.list);
        Self { router: self.router.merge(other.router), ..self }
    }
}

async fn authorize(
    State(needed): State<Role>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    if request.extensions().get::<Role>().is_some_and(|role| *role >= needed) {
        return Ok(next.run(request).await);
    }
    let detail = format!("this request needs the role {needed}; log in as a user who has it");
    Err(HttpError::new(StatusCode::FORBIDDEN, Problem::PERMISSION_DENIED, detail))
}
