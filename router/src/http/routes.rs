//! Shell. A set of HTTP routes, each of which states the role that it needs.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use resp::Command;
use resp::commands::{Denial, Id, Rights, Role, lookup};
use shard_api::Problem;

use super::{Api, HttpError, Refused};
use crate::audit::Reason;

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
    /// Adds a route for users who may read all keys. A GET route also serves HEAD.
    pub(super) fn route<T: 'static>(
        self,
        method: Method,
        path: &'static str,
        role: Role,
        handler: impl Handler<T, Api>,
    ) -> Self {
        self.guarded(method, path, Guard { role, admits_confined: false }, handler)
    }

    /// Adds a route that admits the others too. Its handler must call [`check_command`], or leave
    /// the keys that the user may not see out of its response.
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
    let rights = request.extensions().get::<Rights>();
    let needed = match rights.filter(|rights| rights.role() >= guard.role) {
        None if guard.role == Role::Admin => "the role admin, or the rules ~* &* +@all".to_owned(),
        None => format!("the role {}", guard.role),
        Some(rights) if !rights.reads_all_keys() && !guard.admits_confined => {
            format!("the role {} for all databases and keys", guard.role)
        }
        // The routes that are open to every role show what INFO does.
        Some(it) if guard.role == Role::Monitor && !it.rules().allows_every_form(Id::Info) => {
            "the rule +info".to_owned()
        }
        Some(_) => return Ok(next.run(request).await),
    };
    let detail = format!("this request needs {needed}; log in as a user who has that");
    Err(refused(detail, Reason::Command, None))
}

/// Fails with 403 unless the user may access this database.
pub(super) fn check_database(rights: &Rights, database: u8) -> Result<(), HttpError> {
    let own = rights.databases().filter(|own| !own.contains(database));
    own.map_or(Ok(()), |own| Err(denied(Denial::Database(database, own))))
}

/// Fails with 403 unless the user may run this command, which does what the request asks for.
pub(super) fn check_command(
    rights: &Rights,
    command: &Command,
    database: u8,
) -> Result<(), HttpError> {
    let spec = lookup(command.name());
    spec.map_or(Ok(()), |spec| rights.check(spec, command, database).map_err(denied))
}

pub(super) fn denied(denial: Denial) -> HttpError {
    let detail = match &denial {
        Denial::Database(database, own) => {
            format!("this user has the databases {own}, and cannot access database {database}")
        }
        denial => format!("this user {}", denial.predicate()),
    };
    let (reason, object) = Reason::of(denial).unzip();
    refused(
        format!("{detail}; log in as a user who can"),
        reason.unwrap_or(Reason::Command),
        object,
    )
}

fn refused(detail: String, reason: Reason, object: Option<String>) -> HttpError {
    HttpError { refused: Some(Box::new(Refused { reason, object })), ..forbidden(detail) }
}

pub(super) fn forbidden(detail: String) -> HttpError {
    HttpError::new(StatusCode::FORBIDDEN, Problem::PERMISSION_DENIED, detail)
}
