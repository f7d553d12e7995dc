//! Shell. Adds HTTP requests to the audit log: those for admins, refused ones, and audited writes.

use axum::http::StatusCode;
use axum::response::Response;
use rebalance::MemberChange;
use resp::commands::{lookup, printable};
use serde_json::{Map, Value};
use shell::clock::{Clock as _, SystemClock};

use super::access::Need;
use super::{Api, Refused};
use crate::audit::{Action, Caller, Class, Pending, Refusal, SUCCEEDED};

/// The fields of administrative requests. Any other may be a secret in the wrong place.
const PARAMETERS: [&str; 9] = [
    "shards",
    "count",
    "name",
    "host",
    "incarnation",
    "force",
    "replication_factor",
    "databases",
    "max_pause_ms",
];
/// An entry shows this many bytes of each parameter.
const MAX_PARAMETER_BYTES: usize = 256;
/// One backup, restore or import sends thousands of requests to these paths.
const TRANSFER_PATHS: [&str; 3] = ["/pipeline", "/snapshots/", "/archive/"];

/// The entry of one request, if it gets one.
pub(super) struct Entry<'a> {
    api: &'a Api,
    caller: Caller,
    action: Action,
    pending: Option<Pending>,
}

impl<'a> Entry<'a> {
    /// `route` names the request's method and the template of its path.
    pub(super) const fn new(api: &'a Api, caller: Caller, route: Action) -> Self {
        Self { api, caller, action: route, pending: None }
    }

    /// Notes that an authorized request is about to run.
    pub(super) fn start(&mut self, path: &str, need: &Need, body: &[u8]) {
        let class = match need {
            Need::Everything if TRANSFER_PATHS.iter().any(|it| path.starts_with(it)) => {
                Class::Repeated
            }
            Need::Everything => {
                self.action.object = parameters(body);
                Class::Important
            }
            Need::Commands(database, commands)
                if let Some(filter) = &self.api.0.audited_keys
                    && let Some(write) = commands
                        .iter()
                        .find_map(|it| filter.action(lookup(it.name())?, it, *database)) =>
            {
                (self.action.object, self.action.database) = (write.object, write.database);
                Class::Ordinary
            }
            Need::Commands(..) | Need::AllKeys => return,
        };
        let audit = &self.api.0.router.metrics.audit;
        self.pending = Some(audit.start(self.caller.clone(), self.action.clone(), class));
    }

    pub(super) fn finish(self, response: &Response) {
        let Self { api, caller, mut action, pending } = self;
        let audit = &api.0.router.metrics.audit;
        if let Some(Refused { reason, object }) = response.extensions().get::<Refused>().cloned() {
            pending.into_iter().for_each(Pending::cancel);
            action.object = object.clone().unwrap_or_default();
            let client_info = format!("addr={} user={}", caller.address, caller.user);
            let object = object.unwrap_or_else(|| action.name.clone());
            let now_ms = SystemClock::new().unix_ms();
            let refusal = Refusal { reason, context: "http", object, client_info, now_ms };
            return audit.refuse(caller, action, refusal);
        }
        let Some(mut pending) = pending else { return };
        if let Some(change) = response.extensions().get::<MemberChange>() {
            pending.cancel();
            action.object = with_members(action.object, change);
            pending = audit.start(caller, action, Class::Important);
        }
        match response.status() {
            // The request may have been applied, so its outcome stays unknown.
            StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT => {}
            status if status.is_success() => pending.finish(SUCCEEDED),
            status => pending.finish(status.as_str()),
        }
    }
}

/// Lists the parameters in a body, which it decodes as the coordinator does.
fn parameters(body: &[u8]) -> String {
    let text = shell::text::decode(body).unwrap_or_default();
    let fields: Map<String, Value> = serde_json::from_str(&text).unwrap_or_default();
    let shown = PARAMETERS.iter().filter_map(|name| {
        let value = fields.get(*name).filter(|value| !value.is_null())?;
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Some(format!("{name}={}", printable(value.as_bytes(), MAX_PARAMETER_BYTES)))
    });
    Vec::from_iter(shown).join(" ")
}

/// Adds the shards that join or leave, which the coordinator may have chosen.
fn with_members(parameters: String, change: &MemberChange) -> String {
    let lists = [("joining", &change.joining), ("leaving", &change.leaving)];
    let lists = lists.into_iter().filter(|(_, shards)| !shards.is_empty());
    let lists = lists.map(|(name, shards)| format!("{name}={}", shards.join(",")));
    Vec::from_iter([parameters].into_iter().filter(|it| !it.is_empty()).chain(lists)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_parameters_are_shown_and_none_can_hide_another() {
        let body = r#"{"force": true, "password": "secret", "name": null, "shards": 5}"#;
        assert_eq!(parameters(body.as_bytes()), "shards=5 force=true");
        let utf16 = "\u{feff}{\"databases\": [1, 2]}".encode_utf16().flat_map(u16::to_le_bytes);
        assert_eq!(parameters(&Vec::from_iter(utf16)), "databases=[1,2]");
        let name = "x".repeat(MAX_PARAMETER_BYTES);
        let body = format!(r#"{{"name": "{name}y", "host": "a"}}"#);
        assert_eq!(parameters(body.as_bytes()), format!("name={name} host=a"));
        assert_eq!(parameters(b"secret"), "");
    }
}
