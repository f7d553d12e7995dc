//! Tests of the pure modules: arguments, requirements, records, certificates and templates.

use std::path::{Path, PathBuf};

use clap::Parser as _;

use crate::arguments::{Action, Arguments};
use crate::classes::Class;
use crate::layout::{Layout, MAX_NODES, Node};
use crate::records::{
    Record, cgroup_hierarchies, has_memory_hierarchy, is_shim_of, loopback_of_attachment,
    mounts_below, namespace_of_attachment, parse_mounts, parse_records,
};
use crate::requirements::check_requirements;
use crate::{certificates, configs, programs};

fn layout() -> Layout {
    Layout::new(Path::new("/cluster"), 3)
}

#[test]
fn parses_the_command_line() {
    let parse =
        |line: &str| Arguments::try_parse_from(format!("cluster {line}").split_whitespace()).ok();
    let is = |action, directory: Option<&str>| {
        Some(Arguments { action, directory: directory.map(PathBuf::from) })
    };
    let up = |nodes| Action::Up { nodes };
    assert_eq!(parse("up"), is(up(6), None));
    assert_eq!(parse("up --nodes 9 --dir x"), is(up(9), Some("x")));
    assert_eq!(parse("remove a"), is(Action::Remove { node: "a".to_owned() }, None));
    assert_eq!(parse("--dir x down"), is(Action::Down, Some("x")));
    assert_eq!(parse("status"), is(Action::Status, None));
    let archives = vec![PathBuf::from("a.tar"), PathBuf::from("b.tar")];
    assert_eq!(parse("load-image a.tar b.tar"), is(Action::LoadImage { archives }, None));
    assert_eq!(parse("disconnect a"), is(Action::Disconnect { node: "a".to_owned() }, None));
    assert_eq!(parse("connect a"), is(Action::Connect { node: "a".to_owned() }, None));
    let background = programs::volume_provisioner(&layout(), PathBuf::new()).arguments.join(" ");
    let background = background.strip_prefix("cluster ").and_then(parse);
    assert_eq!(background, is(Action::ProvideVolumes, Some("/cluster")));
    for error in [
        "",
        "up --nodes 0",
        "up --nodes 10",
        "up --nodes",
        "up --fast",
        "down --nodes 1",
        "down --dir",
        "load-image",
        "connect a b",
    ] {
        assert_eq!(parse(error), None, "{error}");
    }
}

#[test]
fn a_volume_is_bound_to_its_node_or_zone_according_to_its_class() {
    let reachable = |class| {
        let label = |number| Class::named(class).unwrap().required_label(Node(number));
        (1..=6).filter(|number| label(*number) == label(2)).collect::<Vec<_>>()
    };
    assert_eq!(reachable("local"), [2]);
    assert_eq!(reachable("zonal"), [2, 5]);
    assert_eq!(reachable("standard"), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn reports_the_first_unmet_requirement() {
    for (index, need) in ["Linux", "root", "Debian", "cgroups", "micromamba"].iter().enumerate() {
        let error = check_requirements(std::array::from_fn(|other| other < index)).expect_err(need);
        assert!(error.to_string().contains(need), "{error}");
    }
    assert!(check_requirements([true; 5]).is_ok());
}

#[test]
fn rejects_a_directory_too_long_for_socket_paths() {
    let with_bytes = |n: usize| {
        let end = "/node3/containerd.sock".len();
        Layout::new(Path::new(&format!("/{}", "d".repeat(n - 1 - end))), 3)
    };
    assert_eq!(with_bytes(107).check(), Ok(()));
    assert!(with_bytes(108).check().is_err_and(|error| error.contains("1 bytes longer")));
}

#[test]
fn looks_up_nodes_by_name() {
    assert_eq!(layout().node("node3"), Ok(Node(3)));
    assert_eq!(
        layout().node("node5"),
        Err("unknown node node5; expected one of node1, node2, node3, node4".to_owned())
    );
}

#[test]
fn has_a_spare_node_below_the_node_limit() {
    assert_eq!(layout().nodes_with_spare(), [Node(1), Node(2), Node(3), Node(4)]);
    let largest = Layout::new(Path::new("/cluster"), MAX_NODES);
    assert_eq!(largest.nodes_with_spare(), largest.nodes);
    assert_eq!(Layout::without_nodes(Path::new("/alone")).nodes_with_spare(), []);
}

#[test]
fn skips_partially_written_records() {
    let record = Record { name: "etcd".to_owned(), pid: 7, started: 99 };
    assert_eq!(parse_records(&record.line()), vec![record.clone()]);
    assert_eq!(parse_records(&format!("{}8 10", record.line())), [record]);
}

#[test]
fn identifies_shims_by_their_containerd_socket() {
    let socket = Path::new("/cluster/node1/containerd.sock");
    let line = |program: &str, socket: &str| {
        [program, "-namespace", "k8s.io", "-address", socket, ""].join("\0").into_bytes()
    };
    let shim = "/usr/bin/containerd-shim-runc-v2";
    assert!(is_shim_of(&line(shim, "/cluster/node1/containerd.sock"), socket));
    assert!(!is_shim_of(&line(shim, "/run/containerd/containerd.sock"), socket));
    assert!(!is_shim_of(&line("/usr/bin/vi", "/cluster/node1/containerd.sock"), socket));
    assert!(!is_shim_of(b"", socket));
}

#[test]
fn parses_mounts() {
    let mounts = parse_mounts(
        "/dev/vda / ext4 rw 0 0\n\
         cgroup /sys/fs/cgroup/memory cgroup rw,relatime,memory 0 0\n\
         cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n\
         tmpfs /cluster/node1/a\\040b tmpfs rw 0 0\n\
         tmpfs /cluster/node1/a\\040b/c tmpfs rw 0 0\n\
         tmpfs /cluster2 tmpfs rw 0 0\n\
         half",
    );
    let below = mounts_below(&mounts, Path::new("/cluster"));
    assert_eq!(below, [Path::new("/cluster/node1/a b/c"), Path::new("/cluster/node1/a b")]);
    assert!(has_memory_hierarchy(&mounts));
    assert!(!has_memory_hierarchy(&parse_mounts("cgroup2 /sys/fs/cgroup cgroup2 rw,memory 0 0")));
    let found: Vec<&Path> = cgroup_hierarchies(&mounts, &["cgroup"]).collect();
    assert_eq!(found, [Path::new("/sys/fs/cgroup/memory")]);
}

#[test]
fn parses_cni_cache_entries() {
    let json = r#"{"kind":"cniCacheV1","result":{"interfaces":[{"name":"pods"},
        {"name":"eth0","sandbox":"/var/run/netns/cni-1234"}]}}"#;
    assert_eq!(namespace_of_attachment(json), Some("/var/run/netns/cni-1234"));
    assert_eq!(namespace_of_attachment(r#"{"sandbox":"/etc/passwd"}"#), None);
    assert_eq!(namespace_of_attachment(r#"{"sandbox":"/run/netns/cni-/../../etc"}"#), None);
    assert_eq!(namespace_of_attachment("{}"), None);
    let name = loopback_of_attachment("ringkv-node1-abc-eth0");
    assert_eq!(name.as_deref(), Some("cni-loopback-abc-lo"));
}

#[test]
fn certificates_have_the_expected_subjects() {
    let found = certificates::all(&layout());
    let subject = |name: &str| {
        let certificate = found.iter().find(|certificate| certificate.name == name);
        certificate.map(|certificate| certificate.subject.as_str())
    };
    assert_eq!(subject("admin"), Some("/O=system:masters/CN=admin"));
    assert_eq!(subject("node3"), Some("/O=system:nodes/CN=system:node:node3"));
    assert_eq!(subject("node5"), None);
    for certificate in &found {
        let line = certificates::arguments(&layout(), certificate).join(" ");
        let is_server = certificate.name == "apiserver";
        assert_eq!(line.contains("subjectAltName=IP:172.30.0.1,"), is_server, "{line}");
        assert!(line.contains("CA:FALSE"), "{line}");
    }
}

#[test]
fn templates_have_no_placeholders_left() {
    let layout = layout();
    let node = Node(2);
    let texts = [
        configs::containerd(&layout, node),
        configs::cni(&layout, node),
        configs::kubelet(&layout, node),
        configs::kubeconfig(&layout, "admin"),
    ];
    for text in &texts {
        assert!(!text.contains("${"), "{text}");
    }
    assert!(texts[0].contains("address = \"/cluster/node2/containerd.sock\""));
    assert!(texts[1].contains("\"subnet\": \"10.244.2.0/24\""));
    assert!(texts[2].contains("cgroupRoot: \"/ringkv-node2\""));
    assert!(texts[3].contains("client-certificate: \"/cluster/pki/admin.crt\""));
}

#[test]
fn node_programs_run_in_the_nodes_network_namespace() {
    let layout = layout();
    let kubelet = programs::kubelet(&layout, Node(2));
    assert_eq!(kubelet.name, "kubelet-node2");
    assert_eq!(kubelet.node, Some(Node(2)));
    let zone = "--node-labels=topology.kubernetes.io/zone=zone-2".to_owned();
    assert!(kubelet.arguments.contains(&zone));
    assert_eq!(programs::host_proxy(&layout).node, None);
    assert_ne!(programs::host_proxy(&layout).name, programs::proxy(&layout, Node(1)).name);
}

#[test]
fn a_control_plane_without_nodes_shares_no_port_with_a_full_cluster() {
    let (with, without) = (layout(), Layout::without_nodes(Path::new("/alone")));
    let ports = |layout: &Layout| {
        let programs = [programs::etcd(layout), programs::api_server(layout)];
        let arguments = programs.into_iter().flat_map(|program| program.arguments);
        let after_colon = arguments.filter_map(|one| Some(one.rsplit_once(':')?.1.to_owned()));
        let values = after_colon.filter(|port| port.parse::<u16>().is_ok());
        let all: Vec<String> = values.chain([layout.endpoints.port.to_owned()]).collect();
        all
    };
    let shared: Vec<String> =
        ports(&with).into_iter().filter(|port| ports(&without).contains(port)).collect();
    assert!(shared.is_empty(), "both listen on {shared:?}");
    assert_eq!(without.api_server(), "https://127.0.0.1:16443");
    assert!(configs::kubeconfig(&without, "admin").contains("https://127.0.0.1:16443"));
    let controllers = programs::controller_manager(&without).arguments.join(" ");
    assert!(controllers.contains("statefulset-controller") && !controllers.contains("node-life"));
}
