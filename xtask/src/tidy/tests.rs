//! Tests that each rule detects its violation, and that this repository has no violations.

use super::{File, check};

fn file(path: &str, text: &str) -> File {
    File { path: path.to_owned(), text: text.to_owned() }
}

/// Checks one file. Expects a violation that contains `finding`, or no violation if it is `None`.
fn expect(path: &str, text: &str, finding: Option<&str>) {
    let found = check(&[file(path, text), file("docs/reference/cli.md", "## `ringkv local`\n")]);
    match finding {
        Some(expected) => {
            let is_found = found.iter().any(|message| message.contains(expected));
            assert!(is_found, "expected {expected:?} in {path}, found {found:?}");
        }
        None => assert!(found.is_empty(), "expected nothing in {path}, found {found:?}"),
    }
}

#[test]
fn the_repository_is_tidy() {
    super::run().expect("see the violations above");
}

#[test]
fn the_data_of_a_local_cluster_is_not_checked() {
    let root = tempfile::tempdir().unwrap();
    for directory in ["ringkv-data/kv-0", "charts/ringkv"].map(|it| root.path().join(it)) {
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("a.json"), "{}").unwrap();
    }
    let files = super::read_all(root.path()).unwrap();
    assert_eq!(check(&files), ["charts/ringkv/a.json:0: missing final line break"]);
}

#[test]
fn trailing_whitespace_and_final_line_break() {
    expect("docs/x.md", "one \ntwo\n", Some("docs/x.md:1: trailing whitespace"));
    expect("docs/x.md", "one", Some("line break"));
    expect("docs/x.md", "one\n", None);
}

#[test]
fn lengths() {
    let lines = |n: usize| format!("//! Pure. X.\n{}", "\n".repeat(n - 1));
    expect("router/src/x.rs", &lines(500), None);
    expect("router/src/x.rs", &lines(501), Some("501 lines"));

    let width = |n: usize| format!("//! Pure.{}\n", "x".repeat(n - 9));
    expect("router/src/x.rs", &width(100), None);
    expect("router/src/x.rs", &width(101), Some("longer than 100"));

    let function = |n: usize| {
        let body = "        body();\n".repeat(n - 2);
        format!("//! Pure.\nimpl X {{\n    pub(crate) async fn f() {{\n{body}    }}\n}}\n")
    };
    expect("router/src/x.rs", &function(70), None);
    expect("router/src/x.rs", &function(71), Some("router/src/x.rs:3: function of 71 lines"));
}

#[test]
fn names_headers_and_leftovers() {
    expect("router/src/utils.rs", "//! Pure.\n", Some("`utils` is too vague"));
    expect("router/src/common/x.rs", "//! Pure.\n", Some("`common` is too vague"));
    expect("router/src/x.rs", "use x;\n", Some("header"));
    expect("router/src/tests.rs", "use x;\n", None);
    expect("router/src/x.rs", concat!("//! Shell.\n// TO", "DO: later\n"), Some("leftover"));
}

#[test]
fn a_doc_comment_does_not_just_point_to_the_module() {
    let source = |doc: &str| format!("//! Pure.\n/// An A.\nstruct A;\n{doc}\nstruct B;\n");
    expect("router/src/x.rs", &source("/// See the module."), Some("x.rs:4: the doc comment must"));
    expect("router/src/x.rs", &source("/// A queue.\n/// See the module."), None);
    expect("router/src/x.rs", &source("/// See the module\n/// `queue` for the limits."), None);
}

#[test]
fn conventions() {
    expect("router/src/x/mod.rs", "//! Pure.\n", Some("rename it to router/src/x.rs"));
    expect("router/src/x.rs", "//! Pure.\npub const KEYS_MAX: u32 = 1;\n", Some("MAX_"));
    expect("router/src/x.rs", "//! Pure.\nconst MAX_KEYS: u32 = 1;\n", None);
}

#[test]
fn purity() {
    expect("crates/protocols/ring/src/x.rs", "//! Pure.\nuse std::fs::File;\n", Some("std::fs"));
    expect("crates/protocols/ring/src/x.rs", "//! Shell.\n", Some("in a pure crate"));
    expect("crates/protocols/ring/src/x.rs", "//! Pure.\nfn f(now: Instant) {}\n", Some("Instant"));
    expect(
        "crates/protocols/consensus/src/x.rs",
        "//! Pure.\nstd::env::var(name);\n",
        Some("env::var"),
    );
    expect("crates/protocols/consensus/src/tests.rs", "std::env::var(name);\n", None);
    expect("crates/protocols/consensus/src/tests.rs", "use std::fs;\n", Some("std::fs"));
    expect("router/src/x.rs", "//! Pure.\nfn f(now: Instant) {}\n", None);
    expect("router/src/x.rs", "//! Pure.\nlet now = Instant::now();\n", Some("Instant::now"));
    expect("router/src/x.rs", "//! Pure.\n// tokio::net would be wrong here\n", None);
    expect("router/src/x.rs", "//! Shell.\nuse tokio::net;\n", None);
}

#[test]
fn manifests() {
    let manifest = |dependency: &str| {
        format!("[package]\n\n[lints]\nworkspace = true\n\n[dependencies]\n{dependency}\n")
    };
    expect("crates/protocols/ring/Cargo.toml", &manifest("serde.workspace = true"), None);
    expect("crates/protocols/ring/Cargo.toml", &manifest("tokio.workspace = true"), Some("tokio"));
    expect("router/Cargo.toml", &manifest("serde = \"1\""), Some("[workspace.dependencies]"));
    expect("router/Cargo.toml", "[package]\n", Some("[lints]"));
}

#[test]
fn a_crate_depends_only_on_its_own_directory_and_the_layers_below() {
    let is_allowed = |directory: &str, table: &str, other_directory: &str| {
        let lints = "[lints]\nworkspace = true\n";
        let own = format!("{lints}[{table}]\nother.workspace = true\n");
        let other = format!("name = \"other\"\n{lints}");
        let own = file(&format!("{directory}/Cargo.toml"), &own);
        check(&[own, file(&format!("{other_directory}/Cargo.toml"), &other)]).is_empty()
    };
    assert!(is_allowed("crates/data/a", "dependencies", "crates/data/b"));
    assert!(is_allowed("router", "dependencies", "crates/data/b"));
    assert!(is_allowed("router", "dev-dependencies", "kvnode"));
    assert!(!is_allowed("router", "dependencies", "kvnode"));
    assert!(!is_allowed("crates/data/a", "dependencies", "crates/control/b"));
    assert!(!is_allowed("cli", "dependencies", "testing/kit"));
    assert!(!is_allowed("crates/a", "dependencies", "crates/foundation/b"));
}

#[test]
fn only_test_builds_may_enable_planted_bugs() {
    let manifest = |line: &str| format!("[lints]\nworkspace = true\n\n[dependencies]\n{line}\n");
    let enables_feature = Some("planted bugs");
    expect("router/Cargo.toml", &manifest("planted.workspace = true"), None);
    let features = "planted = { workspace = true, features = [\"planted\"] }";
    expect("router/Cargo.toml", &manifest(features), enables_feature);
    let own = |features: &str| format!("[lints]\nworkspace = true\n\n[features]\n{features}\n");
    expect("crates/foundation/planted/Cargo.toml", &own("planted = []"), None);
    expect(
        "crates/foundation/planted/Cargo.toml",
        &own("default = [\"planted\"]\nplanted = []"),
        enables_feature,
    );
    let build = concat!("RUN cargo build --features planted/", "planted\n");
    expect("Containerfile", build, enables_feature);
    expect(".ci/run", build, enables_feature);
    expect("xtask/src/mutations.rs", &format!("//! Shell.\n{build}"), None);
}

#[test]
fn documents() {
    expect("README.md", "run `cargo xtask test`\n", None);
    expect("README.md", "run `cargo xtask nothing`\n", Some("no task"));
    expect("README.md", "```\ncargo run --release -- local --shards 5\n```\n", None);
    expect("README.md", "$ ringkv --version\n", None);
    expect("README.md", "$ ringkv nothing\n", Some("no command `nothing`"));
}

#[test]
fn links_point_to_files() {
    let page = |text: &str, finding| expect("docs/x.md", &format!("{text}\n"), finding);
    page("[a](x.md) [b](../docs/) [c](/docs/x.md \"title\") [web](https://example.org/y.md)", None);
    page("`[code](y.md)`\n```\n[code](y.md)\n```\n[^note]: text", None);
    page("\n[a](x.md) [b](y.md#part)", Some("docs/x.md:2: broken link to y.md#part: no such file"));
    for broken in ["![a](y.svg)", "<img src=\"y.svg\">", "[a]: y.md", "[a](../../docs)", "[a](x)"] {
        page(broken, Some("no such file"));
    }
}

#[test]
fn anchors_follow_the_rules_of_github() {
    let headings = "# Upgrading to 0.2.0\n## `spec.copies`: 1 & 3\n## Limits\n### Limits\n\
                    ## The [max_bytes](x.md) flag\n```\n# comment\n```\n";
    let link = |to: &str, finding| expect("docs/x.md", &format!("{headings}[a]({to})\n"), finding);
    for good in ["#upgrading-to-020", "x.md#speccopies-1--3", "#limits-1", "#the-max_bytes-flag"] {
        link(good, None);
    }
    for broken in ["#upgrading", "x.md#Limits", "#limits-2", "#comment"] {
        link(broken, Some("no such heading"));
    }
}

#[test]
fn pages_mentioned_in_any_file_must_exist() {
    for path in ["router/src/x.rs", "charts/x/templates/NOTES.txt", "charts/x/README.md"] {
        let mention =
            |page: &str, finding| expect(path, &format!("//! Pure. See {page}.\n"), finding);
        mention("docs/reference/cli.md#ringkv-local", None);
        mention("https://example.org/docs/y.md", None);
        mention("(docs/y.md)", Some("docs/y.md: no such file"));
        mention("`docs/reference/cli.md#ringkv-nothing`", Some("no such heading"));
    }
}

#[test]
fn the_stated_rust_version_is_that_of_the_toolchain() {
    let toolchain = file("rust-toolchain.toml", "channel = \"1.95.0\"\n");
    for (version, n_violations) in [("1.95", 0), ("1.90", 2)] {
        let readme = file("README.md", &format!("Rust {version} or newer\n"));
        let manifest = file("Cargo.toml", &format!("rust-version = \"{version}\"\n"));
        assert_eq!(check(&[toolchain.clone(), readme, manifest]).len(), n_violations);
    }
}

#[test]
fn the_simulation_locks_the_shipped_versions() {
    let lock = |path, version: &str| {
        file(path, &format!("[[package]]\nname = \"a\"\nversion = \"{version}\"\n"))
    };
    for (version, n_violations) in [("0.8.1", 0), ("0.8.2", 1), ("0.9.0", 0)] {
        let locks = [lock("Cargo.lock", "0.8.1"), lock("testing/simulation/Cargo.lock", version)];
        assert_eq!(check(&locks).len(), n_violations, "{version}");
    }
}

#[test]
fn simulated_code_uses_no_real_threads() {
    let sleeps = "//! Shell.\nuse std::thread::sleep;\n";
    expect("kvnode/src/a.rs", sleeps, Some("use shell::blocking::sleep"));
    expect("kvnode/src/a/tests.rs", sleeps, None);
    expect("cli/src/a.rs", sleeps, None);
    let spawns = "//! Shell.\nuse tokio::spawn;\n";
    expect("kvnode/src/a.rs", spawns, Some("use shell::task::spawn"));
    expect("router/src/a.rs", spawns, None);
    expect("kvnode/src/a.rs", "//! Shell.\nmod tests {\n    use tokio::spawn;\n}\n", None);
}
