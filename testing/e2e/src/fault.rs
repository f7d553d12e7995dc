//! Pure. Faults between the operator and the API server. Each test case injects one fault, into a
//! specific request or watch event.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

/// The API resources that the operator watches.
pub const WATCHED: [&str; 14] = [
    "cronjobs",
    "deployments",
    "jobs",
    "kvclusters",
    "networkpolicies",
    "persistentvolumeclaims",
    "poddisruptionbudgets",
    "pods",
    "rolebindings",
    "roles",
    "secrets",
    "serviceaccounts",
    "services",
    "statefulsets",
];

/// A fault injected into one mutating request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum RequestFault {
    /// The operator is killed before the request reaches the API server.
    CrashBefore,
    /// The request is applied, and the operator is killed before it gets the response.
    CrashAfter,
    /// The request is applied, and the connection breaks before the response.
    ResponseLost,
    /// The request is rejected with 409.
    Conflict,
    /// The request is rejected with 429 and `Retry-After`.
    TooMany,
    /// The request is applied, but the response is 504.
    TimedOut,
    /// The request is applied, but no response ever arrives.
    Unanswered,
}

impl RequestFault {
    /// Whether the fault makes the operator wait for its request timeout.
    #[must_use]
    pub const fn is_slow(self) -> bool {
        matches!(self, Self::Unanswered)
    }
}

/// A fault and the position `k`, counted from 1, at which it is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The k-th mutating request fails.
    Request(RequestFault, u32),
    /// The k-th event for the resource and those shortly after it are dropped. The watch goes
    /// silent and then has to relist.
    Unseen(&'static str, u32),
    /// The k-th event for the resource and all later ones are delayed.
    Late(&'static str, u32),
    /// The operator is killed before the k-th mutating request. Its successor lists the resource as
    /// it was at the start of the case, and later events are delayed.
    Stale(&'static str, u32),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(harm, k) => {
                let name = harm.to_possible_value().ok_or(fmt::Error)?;
                write!(f, "{}.{k}", name.get_name())
            }
            Self::Unseen(kind, k) => write!(f, "unseen.{kind}.{k}"),
            Self::Late(kind, k) => write!(f, "late.{kind}.{k}"),
            Self::Stale(kind, k) => write!(f, "stale.{kind}.{k}"),
        }
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("invalid fault {text:?}; examples: crash-before.3, late.pods.2");
        let words: Vec<&str> = text.split('.').collect();
        let kind = |name: &str| WATCHED.into_iter().find(|kind| *kind == name).ok_or_else(wrong);
        let number = |text: &str| text.parse().ok().filter(|k| *k > 0).ok_or_else(wrong);
        match words.as_slice() {
            [harm, k] => {
                let harm = RequestFault::from_str(harm, false).map_err(|_| wrong())?;
                Ok(Self::Request(harm, number(k)?))
            }
            ["unseen", name, k] => Ok(Self::Unseen(kind(name)?, number(k)?)),
            ["late", name, k] => Ok(Self::Late(kind(name)?, number(k)?)),
            ["stale", name, k] => Ok(Self::Stale(kind(name)?, number(k)?)),
            _ => Err(wrong()),
        }
    }
}

/// What the proxy does with a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventAction {
    /// Forward the event.
    Forward,
    /// Drop this event and the following ones.
    Discard,
    /// Delay this event and the following ones.
    Delay,
}

/// The properties of an API request that matter for fault injection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestInfo {
    /// The API resource, with its subresource if any.
    pub kind: String,
    /// Whether the request is mutating. Lease renewals do not count, because a timer drives them.
    pub is_change: bool,
    /// Whether the request is a watch.
    pub is_watch: bool,
    /// Whether the request is a list.
    pub is_list: bool,
}

impl RequestInfo {
    /// Classifies a request by its request line.
    #[must_use]
    pub fn of(method: &str, path: &str, query: &str) -> Self {
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let rest = match parts.as_slice() {
            ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest,
            _ => &[],
        };
        let rest = match rest {
            ["namespaces", _, inside @ ..] if !inside.is_empty() => inside,
            _ => rest,
        };
        let kind = match rest {
            [kind, _, sub, ..] => format!("{kind}/{sub}"),
            [kind, ..] => (*kind).to_owned(),
            [] => String::new(),
        };
        let is_watch = method == "GET" && query.split('&').any(|one| one == "watch=true");
        let is_list = method == "GET" && rest.len() == 1 && !is_watch;
        Self { is_change: method != "GET" && kind != "leases", is_watch, is_list, kind }
    }
}

/// Counts requests and events, and decides when the fault triggers.
#[derive(Clone, Debug, Default)]
pub struct Injector {
    fault: Option<Fault>,
    /// Mutating requests since the injector was armed.
    changes: u32,
    /// Events per resource since the injector was armed.
    events: BTreeMap<String, u32>,
    /// The request or event that triggered the fault.
    trigger: Option<String>,
}

impl Injector {
    /// Resets the counters and sets the fault to inject, if any.
    pub fn arm(&mut self, fault: Option<Fault>) {
        *self = Self { fault, ..Self::default() };
    }

    /// Counts a request and returns the fault to inject into it, if any.
    pub fn request(&mut self, request: &RequestInfo, line: &str) -> Option<RequestFault> {
        if !request.is_change {
            return None;
        }
        self.changes += 1;
        let harm = match self.fault? {
            Fault::Request(harm, k) if k == self.changes => harm,
            Fault::Stale(_, k) if k == self.changes => RequestFault::CrashBefore,
            _ => return None,
        };
        self.trigger = Some(line.to_owned());
        Some(harm)
    }

    /// Counts an event for the resource `kind` and decides what to do with it.
    pub fn event(&mut self, kind: &str) -> EventAction {
        let count = self.events.entry(kind.to_owned()).or_default();
        *count += 1;
        let action = match self.fault {
            Some(Fault::Unseen(of, k)) if of == kind && k == *count => EventAction::Discard,
            Some(Fault::Late(of, k)) if of == kind && k == *count => EventAction::Delay,
            _ => return EventAction::Forward,
        };
        self.trigger = Some(format!("event {count} of {kind}"));
        action
    }

    /// The resource whose list must be stale, once a [`Fault::Stale`] has killed the operator.
    #[must_use]
    pub fn stale_kind(&self) -> Option<&'static str> {
        match self.fault {
            Some(Fault::Stale(kind, _)) if self.trigger.is_some() => Some(kind),
            _ => None,
        }
    }

    /// The request or event that triggered the fault, if it has triggered.
    #[must_use]
    pub fn trigger(&self) -> Option<&str> {
        self.trigger.as_deref()
    }

    /// The number of mutating requests so far.
    #[must_use]
    pub fn changes(&self) -> u32 {
        self.changes
    }

    /// The number of events per resource so far.
    #[must_use]
    pub fn events(&self) -> &BTreeMap<String, u32> {
        &self.events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_round_trip_through_text() {
        let all =
            RequestFault::value_variants().iter().map(|harm| Fault::Request(*harm, 7)).chain([
                Fault::Unseen("pods", 1),
                Fault::Late("kvclusters", 20),
                Fault::Stale("persistentvolumeclaims", 3),
            ]);
        for fault in all {
            assert_eq!(fault.to_string().parse(), Ok(fault));
        }
        for wrong in ["", "crash-before", "crash-before.0", "unseen.nodes.1", "late.pods", "x.1"] {
            assert!(wrong.parse::<Fault>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn requests_are_classified() {
        let check = |line: &str, kind: &str, flags: (bool, bool, bool)| {
            let mut words = line.split(' ');
            let (method, path) = (words.next().expect("a method"), words.next().expect("a path"));
            let request = RequestInfo::of(method, path, words.next().unwrap_or_default());
            assert_eq!(request.kind, kind, "{line}");
            assert_eq!((request.is_change, request.is_watch, request.is_list), flags, "{line}");
        };
        let (change, watch, list) =
            ((true, false, false), (false, true, false), (false, false, true));
        check("GET /api/v1/namespaces/a/pods watch=true&limit=1", "pods", watch);
        check("GET /api/v1/namespaces/a/pods limit=500", "pods", list);
        check("GET /api/v1/namespaces/a/pods/x", "pods", (false, false, false));
        check("DELETE /api/v1/namespaces/a/pods/x", "pods", change);
        let status = "PATCH /apis/ringkv.dev/v1alpha1/namespaces/a/kvclusters/demo/status";
        check(status, "kvclusters/status", change);
        let lease = "PATCH /apis/coordination.k8s.io/v1/namespaces/a/leases/x";
        check(lease, "leases", (false, false, false));
    }

    #[test]
    fn only_the_selected_request_fails() {
        let change = RequestInfo::of("DELETE", "/api/v1/namespaces/a/pods/x", "");
        let read = RequestInfo::of("GET", "/api/v1/namespaces/a/pods/x", "");
        let mut injector = Injector::default();
        injector.arm(Some(Fault::Request(RequestFault::Conflict, 2)));
        let harms = [&change, &read, &change, &change].map(|one| injector.request(one, "line"));
        assert_eq!(harms, [None, None, Some(RequestFault::Conflict), None]);
        assert_eq!((injector.trigger(), injector.changes()), (Some("line"), 3));
        injector.arm(None);
        assert_eq!((injector.request(&change, "line"), injector.trigger()), (None, None));
    }

    #[test]
    fn only_the_selected_event_triggers_the_fault() {
        let mut injector = Injector::default();
        injector.arm(Some(Fault::Late("pods", 2)));
        let actions = ["pods", "secrets", "pods", "pods"].map(|kind| injector.event(kind));
        assert_eq!(
            actions,
            [EventAction::Forward, EventAction::Forward, EventAction::Delay, EventAction::Forward]
        );
        injector.arm(Some(Fault::Unseen("pods", 1)));
        assert_eq!(injector.event("pods"), EventAction::Discard);
    }

    #[test]
    fn a_stale_list_is_served_only_after_the_crash() {
        let change = RequestInfo::of("DELETE", "/api/v1/namespaces/a/pods/x", "");
        let mut injector = Injector::default();
        injector.arm(Some(Fault::Stale("pods", 1)));
        assert_eq!(injector.stale_kind(), None);
        assert_eq!(injector.request(&change, "line"), Some(RequestFault::CrashBefore));
        assert_eq!(injector.stale_kind(), Some("pods"));
    }
}
