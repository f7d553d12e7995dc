//! Shell. `cargo xtask generate` rewrites the CRD, the kvcluster chart's schema and the pages in
//! docs/reference. The work is done by the test that checks them, in cli/tests/it/committed.rs.

use anyhow::{Context, ensure};
use stages::{Build, Options, root};

use crate::filters;

const TEST: &str = "committed::generated_files_are_up_to_date";

pub(crate) fn run() -> anyhow::Result<()> {
    let suite = || Build::Test.tests(Options::default(), &["--test", "it"]);
    filters::require_matches(suite(), &[TEST])?;
    let mut test = suite();
    test.arg("--quiet");
    test.args(["--", "--exact", TEST, "--nocapture"]).env("RINGKV_GENERATE", "1");
    let status = test.current_dir(root()).status().context("cannot run cargo")?;
    ensure!(status.success(), "generating the files failed: {status}");
    Ok(())
}
