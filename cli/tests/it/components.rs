//! One running instance of every component, as far as that is possible without Kubernetes.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Stdio;

use testkit::{LocalCluster, until};

use crate::{PROGRAM, Running, command, exchange, free_port, http, isolated, shard_port};

const KUBECONFIG: &str = r#"{"apiVersion": "v1", "kind": "Config", "current-context": "test",
    "clusters": [{"name": "test", "cluster": {"server": "http://ADDRESS"}}],
    "users": [{"name": "test", "user": {}}],
    "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}"#;

/// The processes, which are killed when this is dropped, and their ports.
pub(crate) struct Components {
    _processes: [Running; 3],
    _cluster: LocalCluster,
    _directory: tempfile::TempDir,
    _api_server: TcpListener,
    /// The router's port for Redis clients.
    pub(crate) resp: u16,
    /// The HTTP port of each component, by its name in released.txt.
    http: [(&'static str, u16); 7],
}

impl Components {
    pub(crate) fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let cluster = LocalCluster::start_with(isolated(PROGRAM), directory.path(), "--shards 1")
            .expect("a cluster");
        let resp = cluster.resp;
        let [replica, host, metrics, operator] = [(); 4].map(|()| free_port());

        // Stands in for the API server and for a coordinator. It never responds, so its clients
        // keep waiting.
        let api_server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let silent = api_server.local_addr().expect("bound").to_string();
        let kubeconfig = directory.path().join("kubeconfig");
        fs::write(&kubeconfig, KUBECONFIG.replace("ADDRESS", &silent)).expect("writable");

        let node =
            format!("node --name kv-0 --cluster {:032x} --resp 127.0.0.1:0 --peer 127.0.0.1:0", 1);
        let processes = [
            format!(
                "{node} --data replica --http 127.0.0.1:{replica} --coordinator http://{silent} \
                 --copy 127.0.0.1:0 --host kv-0 --group 1"
            ),
            format!(
                "{node} --data host --http 127.0.0.1:{host} --metrics 127.0.0.1:{metrics} \
                 --kubernetes default/kv"
            ),
            format!("operator --image x --http 127.0.0.1:{operator}"),
        ]
        .map(|arguments| {
            let mut command = command(&arguments);
            command.current_dir(directory.path()).env("KUBECONFIG", &kubeconfig);
            Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("runs"))
        });

        // A command's latency is exported only once the command has been used.
        exchange(resp, "GET a\r\nQUIT\r\n").expect("a reply");
        for (name, port) in [("replica", replica), ("host", host), ("operator", operator)] {
            until(&format!("the {name} responds"), || http(port, "GET", "/healthz").is_some());
        }

        let http = [
            ("a shard", shard_port(directory.path(), "http")),
            ("a replica", replica),
            ("a host", host),
            ("a metrics port", metrics),
            ("a router", cluster.http),
            ("a coordinator", cluster.coordinator),
            ("an operator", operator),
        ];
        Self {
            _processes: processes,
            _cluster: cluster,
            _directory: directory,
            _api_server: api_server,
            resp,
            http,
        }
    }

    /// The HTTP response of a component, such as "a router", with its headers.
    pub(crate) fn request(&self, component: &str, method: &str, path: &str) -> String {
        let (_, port) = self.http.iter().find(|(name, _)| *name == component).expect(component);
        http(*port, method, path).expect("a response")
    }

    /// The metrics that a component exports.
    pub(crate) fn metrics(&self, component: &str) -> Vec<Metric> {
        let text = match component {
            // A running operator omits most of its metrics until it manages a cluster.
            "an operator" => operator::sample_metrics().expect("valid metrics"),
            _ => self.request(component, "GET", "/metrics"),
        };
        text.split("# HELP ").skip(1).map(|text| Metric::parse(text).expect(text)).collect()
    }
}

#[test]
fn the_metrics_port_serves_only_metrics() {
    let components = Components::start();
    let get = |path| components.request("a metrics port", "GET", path);
    let text = get("/metrics");
    for sample in ["\nringkv_disk_full{server=\"kv-0\"} 0\n", "\nringkv_volume_size_bytes "] {
        assert!(text.contains(sample), "no {sample}: {text}");
    }
    for path in ["/", "/healthz", "/tls", "/admin/v1/state", "/admin/v1/host"] {
        assert!(get(path).starts_with("HTTP/1.1 404 "), "{path}");
    }
}

/// A family of Prometheus metrics.
pub(crate) struct Metric {
    /// The name as it is written in a Prometheus query, so a counter's ends in `_total`.
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) labels: BTreeSet<String>,
    pub(crate) help: String,
}

impl Metric {
    /// Parses the lines of one family, starting after `# HELP `.
    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let (name, help) = lines.next()?.split_once(' ')?;
        let (_, kind) = lines.next()?.strip_prefix("# TYPE ")?.split_once(' ')?;
        let suffix = if kind == "counter" { "_total" } else { "" };
        let pairs = lines.filter_map(|line| line.split(['{', '}']).nth(1));
        let labels = pairs.flat_map(|pairs| pairs.split(',')).filter_map(|it| it.split_once('='));
        Some(Self {
            name: format!("{name}{suffix}"),
            kind: kind.to_owned(),
            labels: labels.map(|(name, _)| name.to_owned()).filter(|name| name != "le").collect(),
            help: help.to_owned(),
        })
    }
}
