//! Shell. A set of HTTP routes, each of which states the role that it needs.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use resp::commands::{Rights, Role};
use shard_api::Problem;

use super::{Api, HttpError};

/// What a route demands of a user.
#[derive(Clone, Copy)]
struct Guard {
    role: Role,
    admits_confined: bool,
}

/// Routes that refuse a request unless its extensions hold sufficient [`Rights`].
#[derive(Default)]
pub(super) struct Routes {
    pub(super) router: Router<Api>,
    /// The method and path of each route, and the role that it needs.
    pub(super) list: Vec<(Method, &'static str, Role)>,
}

impl Routes {
    /// Adds a route that refuses confined users. A GET route also serves HEAD.
    pub(super) fn route<T: 'static>(
        self,
        method: Method,
        path: &'static str,
        role: Role,
        handler: impl Handler<T, Api>,
    ) -> Self {
        self.guarded(method, path, Guard { role, admits_confined: false }, handler)
    }

    /// Adds a route that admits confined users. Its handler must call [`check_database`], or leave
    /// the keys of other databases out of its response.
    pub(super) fn confined_route<T: 'static>(
        self,
        method: Method,
        path: &'static str,
        role: Role,
        handler: impl Handler<T, Api>,
    ) -> Self {
        self.guarded(method, path, Guard { role, admits_confined: true }, handler)
    }

    fn guarded<T: 'static>(
        mut self,
        method: Method,
        path: &'static str,
        guard: Guard,
        handler: impl Handler<T, Api>,
    ) -> Self {
        let filter = MethodFilter::try_from(method.clone())
            .unwrap_or_else(|_| unreachable!("routes use standard methods"));
        let guarded = on(filter, handler).route_layer(from_fn_with_state(guard, authorize));
        self.list.push((method, path, guard.role));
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
    State(guard): State<Guard>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let rights = request.extensions().get::<Rights>().copied();
    let needed = match rights.filter(|rights| rights.role >= guard.role) {
        None => guard.role.to_string(),
        Some(rights) if rights.is_confined() && !guard.admits_confined => {
            format!("{} for all databases", guard.role)
        }
        Some(_) => return Ok(next.run(request).await),
    };
    Err(forbidden(format!("this request needs the role {needed}; log in as a user who has it")))
}

/// Fails with 403 unless the user may access this database.
pub(super) fn check_database(rights: Rights, database: u8) -> Result<(), HttpError> {
    if rights.allows(database) {
        return Ok(());
    }
    Err(forbidden(format!(
        "the role {rights} cannot access database {database}; log in as a user who can"
    )))
}

pub(super) fn forbidden(detail: String) -> HttpError {
    HttpError::new(StatusCode::FORBIDDEN, Problem::PERMISSION_DENIED, detail)
}
