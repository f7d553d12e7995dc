//! A cluster whose pods load their Secrets when the test says so.

use std::collections::BTreeMap;

use crd::names::Component;
use ring::ClusterVersion;
use serde_json::{Value, json};
use shard_api::{Secret, users_digest};
use tls::{CA_FILE, CERTIFICATE_FILE, Files, KEY_FILE, Mode, Report, Reports, Scope};

use crate::build::USERS;
use crate::observed::{Activity, Peer};
use crate::security::authority::{Ca, is_accepted, parse};
use crate::security::users::Answer;
use crate::security::{Data, Decision, Input, Kind, Secrets, decide};
use crate::validate::ValidCluster;
use crate::validate::tests::valid;

pub(super) const INTERNAL_NAME: &str = "demo.shop.ringkv.internal";
pub(super) const START: i64 = 1_900_000_000;
/// More reconciles than any change needs.
const MAX_ROUNDS: usize = 16;

pub(super) struct World {
    pub(super) spec: Value,
    pub(super) requests: BTreeMap<String, String>,
    pub(super) stored: Secrets,
    pub(super) supplied: BTreeMap<String, Data>,
    pub(super) peers: Vec<Peer>,
    /// The internal files and the files for clients that each peer has loaded.
    pub(super) loaded: Vec<[Files; 2]>,
    pub(super) answers: BTreeMap<String, Reports>,
    pub(super) published_password: Option<Vec<u8>>,
    pub(super) user_answers: BTreeMap<String, Answer>,
    /// The copy of the users that the operator has in memory.
    pub(super) remembered_users: Option<Data>,
    /// Counts the reconciles, each of which has another random password.
    n_reconciles: u64,
    /// The operator's own internal files, unless it has just restarted.
    pub(super) own: Option<Files>,
    pub(super) last_mode: Mode,
    pub(super) now: i64,
    /// The version of the ring document, if there is one.
    pub(super) version: Option<ClusterVersion>,
    /// The newest cluster version that the pods support.
    pub(super) supported_version: Option<ClusterVersion>,
}

/// A Secret as cert-manager writes it.
pub(super) fn certificate_secret(ca: &Ca, name: &str, days: i32, now: i64) -> Data {
    let mut files = Files::off();
    ca.issue(&mut files, &[name.to_owned()], days, now).unwrap();
    let ca = ca.certificate.to_pem().into_bytes();
    let entries = [(CERTIFICATE_FILE, files.certificate), (KEY_FILE, files.key), (CA_FILE, ca)];
    entries.map(|(key, value)| (key.to_owned(), value)).into()
}

impl World {
    /// A cluster that has no objects yet.
    pub(super) fn new(spec: Value) -> Self {
        let (requests, stored, supplied, peers, loaded, answers, own) = Default::default();
        let (last_mode, now) = (Mode::Off, START);
        Self {
            spec,
            requests,
            stored,
            supplied,
            peers,
            loaded,
            answers,
            user_answers: BTreeMap::new(),
            published_password: None,
            remembered_users: None,
            n_reconciles: 0,
            own,
            last_mode,
            now,
            version: None,
            supported_version: Some(ClusterVersion::NEWEST),
        }
    }

    /// A settled cluster with two storage pods and a router.
    pub(super) fn running(spec: Value) -> Self {
        let mut world = Self::new(spec);
        world.start();
        world
    }

    pub(super) fn start(&mut self) {
        self.reconcile();
        self.add("demo-0", Component::Storage);
        self.add("demo-1", Component::Storage);
        self.add("router", Component::Router);
        self.settle();
    }

    pub(super) fn add(&mut self, name: &str, component: Component) -> &mut Peer {
        self.loaded.push([self.files(Kind::Internal), self.files(Kind::Clients)]);
        self.peers.push(Peer {
            name: name.to_owned(),
            uid: name.to_owned(),
            component,
            activity: Activity::Serving(([127, 0, 0, 1], 1).into()),
            deadline: None,
            secrets: Vec::new(),
        });
        self.peers.last_mut().unwrap()
    }

    pub(super) fn request(&mut self, annotation: &str, token: &str) {
        self.requests.insert(annotation.to_owned(), token.to_owned());
    }

    pub(super) fn files(&self, kind: Kind) -> Files {
        Files::from_entries(|key| self.stored[&kind].get(key).cloned()).unwrap()
    }

    pub(super) fn n_cas(&self, kind: Kind) -> usize {
        parse(&self.stored[&kind][CA_FILE]).len()
    }

    pub(super) fn decide(&self) -> Decision {
        let input = Input {
            cluster: &ValidCluster {
                stored_version: self.version,
                supported_version: self.supported_version,
                ..valid(&self.spec)
            },
            requests: &self.requests,
            stored: &self.stored,
            supplied: &self.supplied,
            peers: &self.peers,
            answers: &self.answers,
            user_answers: &self.user_answers,
            remembered_users: self.remembered_users.as_ref(),
            published_password: self.published_password.as_deref(),
            random_password: &Secret::new(format!("a{:063x}", self.n_reconciles).as_bytes())
                .unwrap(),
            is_new: self.peers.is_empty(),
            last_mode: self.last_mode,
            now: self.now,
        };
        decide(input).unwrap()
    }

    pub(super) fn reconcile(&mut self) -> Decision {
        self.reconcile_until(usize::MAX)
    }

    /// Reconciles, but the operator crashes if it has more than this many Secrets to write.
    pub(super) fn reconcile_until(&mut self, max_writes: usize) -> Decision {
        let decision = self.decide();
        let mut writes = decision.secrets.clone();
        writes.retain(|kind, data| self.stored.get(kind) != Some(&*data));
        let crashes = writes.len() > max_writes;
        if crashes || writes.contains_key(&Kind::Internal) || writes.contains_key(&Kind::Clients) {
            self.answers.clear();
        }
        let users = self.users_file();
        self.stored.extend(writes.into_iter().take(max_writes));
        if crashes || self.users_file() != users {
            self.user_answers.clear();
        }
        self.remembered_users = self.stored.get(&Kind::Users).filter(|_| !crashes).cloned();
        self.n_reconciles += 1;
        self.own = None;
        if !crashes {
            self.own = decision.settings.as_ref().map(|_| self.files(Kind::Internal));
            let status = decision.summary.status.as_ref();
            self.last_mode = status.map_or(Mode::Off, |it| it.mode.parse().unwrap());
        }
        decision
    }

    /// The routers' users file, which is empty if it does not exist.
    pub(super) fn users_file(&self) -> Vec<u8> {
        self.stored.get(&Kind::Users).map(|it| it[USERS].clone()).unwrap_or_default()
    }

    /// A router loads the users, and says so.
    pub(super) fn confirm_users(&mut self, uid: &str) {
        let answer = Answer::Loaded(Some(users_digest(&self.users_file())));
        self.user_answers.insert(uid.to_owned(), answer);
    }

    /// A pod loads one of its Secrets, if that exists.
    pub(super) fn load(&mut self, pod: usize, kind: Kind) {
        if self.stored.contains_key(&kind) {
            self.loaded[pod][usize::from(kind == Kind::Clients)] = self.files(kind);
        }
    }

    pub(super) fn answer(&mut self, pod: usize) {
        let [internal, clients] = self.loaded[pod]
            .each_ref()
            .map(|files| Some(Report { mode: files.mode, digest: files.digest(), validity: None }));
        let answer = Reports { internal, clients };
        self.answers.insert(self.peers[pod].uid.clone(), answer);
    }

    /// Reconciles until nothing changes, while all pods follow. Returns the steps.
    pub(super) fn settle(&mut self) -> Vec<String> {
        self.settle_without(usize::MAX)
    }

    /// Likewise, while one pod neither loads nor answers.
    pub(super) fn settle_without(&mut self, stuck: usize) -> Vec<String> {
        let mut steps = Vec::new();
        for round in 0..MAX_ROUNDS {
            let before = self.stored.clone();
            steps.extend(self.reconcile().started);
            for pod in (0..self.peers.len()).filter(|pod| *pod != stuck) {
                self.load(pod, Kind::Internal);
                self.load(pod, Kind::Clients);
                self.answer(pod);
                self.confirm_users(&self.peers[pod].uid.clone());
            }
            if round > 0 && self.stored == before {
                return steps;
            }
        }
        panic!("the Secrets keep changing: {steps:?}");
    }

    /// The reason and the message of the condition `Tls`.
    pub(super) fn condition(&self) -> String {
        let condition = self.decide().summary.tls;
        condition.map_or_else(String::new, |it| format!("{}: {}", it.reason, it.message))
    }

    #[track_caller]
    pub(super) fn assert_condition(&self, part: &str) {
        assert!(self.condition().contains(part), "{part}: {}", self.condition());
    }

    /// Checks that any two processes can connect, and that clients can verify the router.
    pub(super) fn check_connections(&self) -> Result<(), String> {
        let mut all: Vec<&Files> = self.loaded.iter().map(|it| &it[0]).chain(&self.own).collect();
        all.sort_by_key(|files| &files.certificate);
        all.dedup();
        let trusts =
            |ca: &[u8], other: &Files, scope| is_accepted(other, scope, &parse(ca), self.now);
        for (from, to) in all.iter().flat_map(|from| all.iter().map(move |to| (from, to))) {
            let connects = match from.mode.dials_tls() {
                false => to.mode.accepts_plaintext(),
                true => {
                    to.mode.accepts_tls()
                        && trusts(&from.ca, to, Scope::Internal)
                        && trusts(&to.ca, from, Scope::Internal)
                }
            };
            if !connects {
                return Err(format!("{from:?} cannot connect to {to:?}"));
            }
        }
        let router = &self.loaded[2][1];
        if router.mode == Mode::Require && !all.iter().all(|it| it.mode.dials_tls()) {
            return Err("the router refuses a Job that dials plaintext".to_owned());
        }
        let published = || &self.stored[&Kind::PublishedCas][CA_FILE];
        if router.mode.accepts_tls() && !trusts(published(), router, Scope::Clients) {
            return Err("the router's CA is not published".to_owned());
        }
        Ok(())
    }
}

/// The spec of a cluster with TLS that still allows plaintext clients.
pub(super) fn allowing_plaintext() -> Value {
    json!({ "tls": { "clients": { "allowPlaintext": true } } })
}
