//! The fixture that sends a rule's requests along each route, at each cluster version.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use kvnode::Policies;
use resp::Command;
use ring::ClusterVersion;
use router::{Config, Router};
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::{Client, until};

use crate::http::request;
use crate::world::{World, key_in, part};

/// Each case has keys and users of its own, so that it finds no figures or penalties of others.
const MAX_CASES: usize = 30;
const ROLES: [(&str, &str); 4] =
    [("app", "write"), ("other", "write"), ("reader", "read"), ("tenant", "write:0")];
/// The rules of each case's user `shop`. They allow the shared keys and its own, but no `secret`.
const RULES: &str = "~*[^t] &shop.* +@all -incr";
const CONTENDERS_PER_ROUTER: usize = 2;

/// Where a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    OneShard,
    AcrossShards,
    /// Across shards, on another router.
    Forwarded,
}

pub(super) const ALL_ROUTES: &[Route] = &[Route::OneShard, Route::AcrossShards, Route::Forwarded];

/// Checks a rule on every route at version 0.6, and on those where release 0.5.0 has it at 0.5.
pub(super) fn check(routes_at_0_5: &[Route], rule: impl Fn(&mut Case<'_>)) {
    for (version, routes) in
        [(ClusterVersion::V0_6, ALL_ROUTES), (ClusterVersion::V0_5, routes_at_0_5)]
    {
        let cluster = Cluster::start(version);
        let mut numbers = 0..MAX_CASES;
        for &route in routes {
            println!("{route:?} at {version:?}");
            let was_routed = |number| {
                let mut case = Case::new(&cluster, route, number);
                rule(&mut case);
                case.was_routed
            };
            // A nomination is only a hint, so a case in which a request has stayed is repeated.
            assert!(cluster.during_contention(route, || numbers.any(was_routed)));
        }
    }
}

pub(super) struct Cluster {
    /// The routers that compete for a key, so that one is nominated. Two would mostly take turns.
    pub(super) nominees: [Router; 4],
    config: Config,
    _world: World,
    _dir: TempDir,
}

/// Ends the contention, also after a failed assertion.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

impl Cluster {
    fn start(version: ClusterVersion) -> Self {
        let dir = TempDir::new().expect("a directory");
        let lines = (0..MAX_CASES)
            .flat_map(|number| ROLES.map(|(name, role)| format!("{name}{number} {role} pw\n")));
        let with_rules = (0..MAX_CASES).map(|number| format!("user shop{number} on >pw {RULES}\n"));
        let lines: String = lines.chain(with_rules).chain(["ops admin pw\n".to_owned()]).collect();
        std::fs::write(dir.path().join("users"), lines).expect("written");
        // This policy makes the shards count accesses.
        let eviction = Policies::default().with(&["0=allkeys-lfu".parse().expect("a policy")]);
        let world = World::start_evicting(version, 2, eviction, |_| {});
        world.bypass_proxies();
        let mut config = Config {
            threads: 1,
            users: Some(
                UsersFile::open(dir.path().join("users"), NoPassword::Refused)
                    .expect("valid users"),
            ),
            joins_relay: true,
            ..world.config.clone()
        };
        config.options.metrics_user_names = true;
        config.options.audit_keys = "*pay".to_owned();
        let nominees = [(); 4].map(|()| start_router(config.clone()));
        Self { nominees, config, _world: world, _dir: dir }
    }

    /// For the forwarded route, the nominees' clients compete for the shared key meanwhile. They
    /// have no other key in common, because a nomination for that one would end the contention.
    fn during_contention<T>(&self, route: Route, body: impl FnOnce() -> T) -> T {
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = StopOnDrop(&is_over);
            let routers = self.nominees.iter().flat_map(|router| [router; CONTENDERS_PER_ROUTER]);
            for (number, router) in routers.filter(|_| route == Route::Forwarded).enumerate() {
                let (shared, tag, is_over) = (key_in(part(0, 2)), key_in(part(1, 2)), &is_over);
                scope.spawn(move || {
                    let mut client = log_in(router, "ops");
                    let write = format!("MSET {shared} x {{{tag}}}contender{number} x");
                    while !is_over.load(Relaxed) {
                        client.call(&write);
                    }
                });
            }
            body()
        })
    }
}

fn start_router(config: Config) -> Router {
    let router = Router::start(config).expect("the router starts");
    until("it is ready", || request(&router, "GET", "/readyz", &[], b"").status == 200);
    router
}

pub(super) fn log_in(router: &Router, user: &str) -> Client {
    let mut client = Client::connect(router.resp_address.port());
    assert_eq!(client.call(&format!("AUTH {user} pw")), "OK");
    client
}

/// The body of a response to the admin.
pub(super) fn get(router: &Router, path: &str) -> String {
    request(router, "GET", path, &[("Authorization", "Basic b3BzOnB3")], b"").body
}

/// One attempt at checking a rule on one route.
pub(super) struct Case<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) admin: Client,
    /// The router of the rule's clients. It is new, so that it cannot have become the nominee.
    pub(super) origin: Router,
    /// A key that decides the route, and that others may write.
    shared: String,
    /// A key that nobody else uses.
    pub(super) own: String,
    route: Route,
    number: usize,
    was_routed: bool,
}

impl<'a> Case<'a> {
    fn new(cluster: &'a Cluster, route: Route, number: usize) -> Self {
        let tag = key_in(part(1, 2));
        // A script that blocks the relay's shard would delay the replies to the kills.
        let joins_relay = route == Route::Forwarded;
        let origin = start_router(Config { joins_relay, ..cluster.config.clone() });
        let mut case = Self {
            cluster,
            admin: log_in(&origin, "ops"),
            origin,
            shared: match route {
                Route::OneShard => format!("{{{tag}}}shared"),
                Route::AcrossShards | Route::Forwarded => key_in(part(0, 2)),
            },
            own: format!("{{{tag}}}own{number}:"),
            route,
            number,
            was_routed: true,
        };
        case.find_nominee();
        case
    }

    /// On the forwarded route, waits until the origin forwards requests for the shared key. It
    /// forgets a nominee two seconds after it has last heard of it.
    fn find_nominee(&mut self) {
        if self.route == Route::Forwarded {
            let before = self.n_forwards();
            // Only writers are nominated.
            let probe = format!("EVAL_RO return 2 {} {}", self.shared, key_in(part(1, 2)));
            until("the origin knows the nominee", || {
                self.admin.call(&probe);
                self.n_forwards() > before
            });
        }
    }

    fn n_forwards(&mut self) -> u64 {
        self.statistic("ringkv_transaction_forwards:")
    }

    fn statistic(&mut self, prefix: &str) -> u64 {
        let info = self.admin.call("INFO stats");
        let count = info.lines().find_map(|it| it.strip_prefix(prefix));
        count.expect("the field").parse().expect("a number")
    }

    /// This case's user of one of the [`ROLES`], or with the [`RULES`].
    pub(super) fn user(&self, name: &str) -> String {
        format!("{name}{}", self.number)
    }

    pub(super) fn log_in(&self, name: &str) -> Client {
        log_in(&self.origin, &self.user(name))
    }

    /// Sends commands whose words are separated by `|`. `$shared` and `$own` stand for the keys.
    pub(super) fn send(&self, client: &mut Client, commands: &[&str]) {
        let frame = |line: &&str| {
            let line = line.replace("$shared", &self.shared).replace("$own", &self.own);
            Command::new(&Vec::from_iter(line.split('|'))).into_raw()
        };
        client.send_raw(&Vec::from_iter(commands.iter().map(frame)).concat());
    }

    /// Sends commands along the route, runs `meanwhile`, and returns the last reply.
    pub(super) fn run_during(
        &mut self,
        client: &mut Client,
        commands: &[&str],
        meanwhile: impl FnOnce(),
    ) -> String {
        self.find_nominee();
        let before = self.n_forwards();
        self.send(client, commands);
        meanwhile();
        let mut replies = Vec::from_iter(commands.iter().map(|_| client.reply()));
        self.was_routed &= (self.n_forwards() > before) == (self.route == Route::Forwarded);
        replies.pop().expect("a command")
    }

    /// Like [`Self::run`], for scripts that the audit log must know about. A nominee hands those
    /// back, so only this router's figures may change.
    pub(super) fn run_reported(&mut self, client: &mut Client, commands: &[&str]) -> String {
        self.find_nominee();
        let before = self.n_forwards();
        self.send(client, commands);
        let mut replies = Vec::from_iter(commands.iter().map(|_| client.reply()));
        assert_eq!(self.n_forwards(), before, "a nominee has completed {commands:?}");
        replies.pop().expect("a command")
    }

    /// The numbers of refused commands, keys and channels on the router of the rule's clients.
    pub(super) fn n_refusals(&mut self) -> [u64; 3] {
        ["cmd", "key", "channel"].map(|kind| self.statistic(&format!("acl_access_denied_{kind}:")))
    }

    pub(super) fn run(&mut self, client: &mut Client, commands: &[&str]) -> String {
        self.run_during(client, commands, || {})
    }
}

/// A call of a script on both keys.
pub(super) fn eval(script: &str) -> String {
    format!("EVAL|{script}|2|$shared|$own")
}
