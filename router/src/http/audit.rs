//! Shell. Adds HTTP requests to the audit log: those for admins, refused ones, and audited writes.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use resp::Command;
use resp::commands::{Role, lookup, printable};
use shell::clock::{Clock as _, SystemClock};

use super::{Api, Refused, kv};
use crate::audit::{Action, Caller, Class, Pending, Refusal, SUCCEEDED};

/// An entry shows this many bytes of a query.
const MAX_QUERY_BYTES: usize = 256;

/// Middleware that follows the login.
pub(super) async fn record(
    State((api, admin_paths)): State<(Api, Arc<[&'static str]>)>,
    Extension(caller): Extension<Caller>,
    path: MatchedPath,
    request: Request,
    next: Next,
) -> Response {
    let audit = &api.0.router.metrics.audit;
    let route = Action::named(&format!("{} {}", request.method(), path.as_str()));
    let audited = describe(&api, &admin_paths, &request, path.as_str(), &route);
    let pending = audited.map(|(action, class)| audit.start(caller.clone(), action, class));
    let response = next.run(request).await;
    if let Some(Refused { reason, object }) = response.extensions().get::<Refused>().cloned() {
        pending.into_iter().for_each(Pending::cancel);
        let action = Action { object: object.clone().unwrap_or_default(), ..route.clone() };
        let client_info = format!("addr={} user={}", caller.address, caller.user);
        let (object, now_ms) = (object.unwrap_or(route.name), SystemClock::new().unix_ms());
        audit.refuse(
            caller,
            action,
            Refusal { reason, context: "http", object, client_info, now_ms },
        );
    } else if let Some(pending) = pending {
        let status = response.status();
        pending.finish(if status.is_success() { SUCCEEDED } else { status.as_str() });
    }
    response
}

/// The entry of a request, if it gets one. `route` names its method and the template of its `path`.
fn describe(
    api: &Api,
    admin_paths: &[&str],
    request: &Request,
    path: &str,
    route: &Action,
) -> Option<(Action, Class)> {
    let method = request.method();
    if admin_paths.contains(&path) {
        // One backup, restore or import sends thousands of these.
        let is_transfer =
            ["/pipeline", "/snapshots/", "/archive/"].iter().any(|it| path.starts_with(it));
        let query = request.uri().query().filter(|_| !is_transfer).unwrap_or_default();
        let action =
            Action { object: printable(query.as_bytes(), MAX_QUERY_BYTES), ..route.clone() };
        return Some((action, if is_transfer { Class::Repeated } else { Class::Important }));
    }
    let filter =
        api.0.audited_keys.as_ref().filter(|_| [Method::PUT, Method::DELETE].contains(method))?;
    let write = Command::new(&[&b"DEL"[..], &kv::key(request.uri()).ok()?]);
    let action = filter.action(lookup(write.name())?, &write, kv::DATABASE)?;
    Some((Action { name: route.name.clone(), ..action }, Class::Ordinary))
}

/// The paths of the routes that need the role `admin`.
pub(super) fn admin_paths(routes: Vec<(Method, &'static str, Role)>) -> Arc<[&'static str]> {
    routes.into_iter().filter(|(.., role)| *role == Role::Admin).map(|(_, path, _)| path).collect()
}
