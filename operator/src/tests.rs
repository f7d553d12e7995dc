//! Fixtures that the tests of several modules share.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use rebalance::{ClusterState, Copies, ServerRole, ServerStatus, Status};
use ring::{Placement, RingDocument};
use serde_json::{Value, json};
use shard_api::Standing;

use crate::facts::{ClaimFacts, Facts, GroupFacts, MachineFacts, PodFacts, SetFacts, VolumeFacts};
use crate::validate::ValidCluster;
use crate::validate::tests::valid;
use crate::view::View;

/// Returns a client whose fake API server maps a method, path and body to a status and a body.
pub(crate) fn client(
    answer: impl Fn(&str, &str, Value) -> (u16, Value) + Clone + Send + 'static,
) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let answer = answer.clone();
        async move {
            let (head, body) = request.into_parts();
            let sent = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
            let (status, answer) = answer(head.method.as_str(), head.uri.path(), sent);
            let answer = Body::from(answer.to_string().into_bytes());
            Ok::<_, kube::Error>(Response::builder().status(status).body(answer).unwrap())
        }
    });
    Client::new(service, "default")
}

/// An error response from the API server.
pub(crate) fn refused(code: u16) -> (u16, Value) {
    let reason = if code == 404 { "NotFound" } else { "Conflict" };
    (code, json!({ "kind": "Status", "status": "Failure", "code": code, "reason": reason }))
}

/// The current revision of the storage pods.
pub(crate) const REVISION: &str = "demo-new";

/// The state of a cluster named `demo`. Each test changes the parts that it is about.
#[derive(Clone)]
pub(crate) struct Case {
    pub(crate) cluster: ValidCluster,
    pub(crate) facts: Facts,
    pub(crate) document: Option<RingDocument>,
    /// The coordinator's status. It has the desired members, unless a test sets others.
    pub(crate) ring: Status,
}

pub(crate) fn server(ordinal: i32) -> String {
    format!("demo-{ordinal}")
}

/// A fixed incarnation derived from the ordinal: 7 for `demo-7`.
pub(crate) fn incarnation(server: &str) -> String {
    format!("{:0>32}", server.trim_start_matches("demo-"))
}

/// A stable, unreplicated cluster with this many shards.
pub(crate) fn at_rest(servers: i32) -> Case {
    let all: Vec<(String, String)> =
        (0..servers).map(|one| (server(one), incarnation(&server(one)))).collect();
    let members = all.iter().map(|(name, id)| (&**name, &**id));
    let document = RingDocument::bootstrap(&"a".repeat(32), Placement::Classic, 10, members);
    let revision = Some(REVISION.to_owned());
    let set = SetFacts { replicas: servers, update_revision: revision, ..SetFacts::default() };
    let mut case = Case {
        cluster: valid(&json!({ "replicas": servers, "storage": { "size": "1Gi" } })),
        facts: Facts {
            stateful_set: Some(set),
            routers_available: 1,
            are_routers_current: true,
            ..Facts::default()
        },
        document: Some(document.expect("a document").bootstrapped()),
        ring: Status { state: ClusterState::Converged, ..Status::default() },
    };
    for (name, _) in all {
        case.run(&name, ServerRole::Member);
    }
    case
}

/// A stable, replicated cluster with pod N on node `mN`. Volumes can follow their pods.
pub(crate) fn with_copies(servers: i32) -> Case {
    let mut case = at_rest(servers);
    (case.cluster.copies, case.facts.copies.are_in_use) = (3, true);
    for number in 0..servers {
        let wanted: Vec<_> = (0..3).map(|next| server((number + next) % servers)).collect();
        let hosts = wanted.iter().map(|host| (host.clone(), Standing::Complete)).collect();
        let (leader, settled) = (Some(server(number)), true);
        let copies = Copies { wanted: 3, complete: 3, leader, hosts, settled, last: None };
        let group =
            GroupFacts { copies, wanted, n_voters: 3, n_present: 3, ..GroupFacts::default() };
        case.facts.copies.groups.insert(server(number), group);
        case.facts.copies.answering.insert(server(number), 3);
        case.add_machine(&format!("m{number}"));
        case.facts.volumes.insert(server(number), VolumeFacts::default());
        case.pod(&server(number)).machine = Some(format!("m{number}"));
    }
    case
}

/// A volume that only nodes with this label can use.
pub(crate) fn volume_on(key: &str, value: &str) -> VolumeFacts {
    let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": [value] }] });
    let affinity = serde_json::from_value(json!({ "nodeSelectorTerms": [term] })).unwrap();
    VolumeFacts { affinity, attach_error: None }
}

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

impl Case {
    /// Adds a node that is ready and has room.
    pub(crate) fn add_machine(&mut self, name: &str) -> &mut MachineFacts {
        self.facts.nodes_with_room.insert(name.to_owned());
        let machine = self.machines().entry(name.to_owned()).or_default();
        machine.labels.insert(HOSTNAME.to_owned(), name.to_owned());
        machine
    }

    /// Sets the state of all replicas on this pod.
    pub(crate) fn copies_on(&mut self, pod: &str, standing: Standing) {
        for GroupFacts { copies, n_present, .. } in self.facts.copies.groups.values_mut() {
            copies.hosts.entry(pod.to_owned()).and_modify(|known| *known = standing);
            copies.complete = copies.hosts.values().filter(|it| **it == Standing::Complete).count();
            *n_present = copies.hosts.values().filter(|it| **it != Standing::Away).count();
            copies.settled = copies.complete == 3;
        }
    }

    pub(crate) fn machines(&mut self) -> &mut BTreeMap<String, MachineFacts> {
        Arc::make_mut(&mut self.facts.machines)
    }

    pub(crate) fn machine(&mut self, name: &str) -> &mut MachineFacts {
        self.machines().get_mut(name).expect("a node")
    }

    /// Adds a ready shard with its pod and a bound PVC.
    pub(crate) fn run(&mut self, server: &str, role: ServerRole) {
        let pod = PodFacts {
            revision: REVISION.to_owned(),
            is_ready: true,
            address: Some("10.0.0.1".to_owned()),
            ..PodFacts::default()
        };
        self.facts.pods.insert(server.to_owned(), pod);
        let claim = ClaimFacts {
            name: format!("data-{server}"),
            is_bound: true,
            size: "1Gi".to_owned(),
            cluster_id: Some(self.cluster.id.to_string()),
            ..ClaimFacts::default()
        };
        self.facts.claims.insert(server.to_owned(), claim);
        self.ring.servers.push(ServerStatus {
            name: server.to_owned(),
            incarnation: Some(incarnation(server)),
            ready: true,
            role,
            arc_share: 0.5,
            ..ServerStatus::default()
        });
    }

    pub(crate) fn server(&mut self, server: &str) -> &mut ServerStatus {
        self.ring.servers.iter_mut().find(|one| one.name == server).expect("a shard")
    }

    pub(crate) fn pod(&mut self, server: &str) -> &mut PodFacts {
        self.facts.pods.get_mut(server).expect("a pod")
    }

    pub(crate) fn claim(&mut self, server: &str) -> &mut ClaimFacts {
        self.facts.claims.get_mut(server).expect("a PVC")
    }

    pub(crate) fn view<T>(&self, look: impl FnOnce(View<'_>) -> T) -> T {
        let mut ring = self.ring.clone();
        if ring.wished.is_empty() {
            ring.wished = (0..self.cluster.spec.replicas).map(server).collect();
        }
        let (cluster, facts, document) = (&self.cluster, &self.facts, self.document.as_ref());
        look(View { cluster, facts, document, ring: &ring })
    }
}
