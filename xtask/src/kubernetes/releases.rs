//! Shell. Builds the images of the earlier releases from which scenarios upgrade.

use std::path::PathBuf;
use std::process::Command;

use cluster::Image;

use super::images::USER;
use crate::releases::{Commit, OLDER, PREVIOUS};

pub(super) const RELEASES: [Release; 4] = [
    Release {
        name: "first",
        commit: Commit { hash: "dfd6aa0", variable: "RINGKV_FIRST_BIN" },
        scenarios: &["replication::maintenance::the_first_release_is_upgraded_and_replicated"],
        needs_long: true,
    },
    Release {
        name: "second",
        commit: Commit { hash: "6987668", variable: "RINGKV_SECOND_BIN" },
        scenarios: &[
            "replication::maintenance::the_second_release_is_upgraded_with_three_replicas",
        ],
        needs_long: true,
    },
    Release {
        name: "older",
        commit: OLDER,
        scenarios: &[
            "replication::held::older_pods_all_stop_before_the_migration",
            "replication::held::retained_volumes_of_an_old_version_wait_for_consent",
        ],
        needs_long: false,
    },
    Release {
        name: "previous",
        commit: PREVIOUS,
        scenarios: &[
            "replication::rollback::the_previous_release_is_upgraded_and_rolled_back",
            "replication::held::an_old_pin_is_held_until_its_owner_consents",
            "replication::held::a_users_file_that_has_become_invalid_stays_in_force",
        ],
        needs_long: false,
    },
];

/// An earlier release, built from the history of this repository.
pub(super) struct Release {
    /// The image tag. Also part of the names of the release's environment variables.
    pub(super) name: &'static str,
    commit: Commit,
    /// The tests that upgrade from this release, as paths within the `scenarios` module.
    pub(super) scenarios: &'static [&'static str],
    /// Whether only a run with `--long` upgrades from it.
    pub(super) needs_long: bool,
}

impl Release {
    fn variable(&self, suffix: &str) -> String {
        format!("RINGKV_{}_{suffix}", self.name.to_uppercase())
    }

    fn image(&self) -> String {
        format!("localhost/ringkv:{}", self.name)
    }

    /// Extracts the release's sources and builds its image, and tells the scenarios where to find
    /// the binary, the image and the chart. Returns the path of the image archive.
    pub(super) fn pack(&self, tests: &mut Command) -> anyhow::Result<PathBuf> {
        let program = &self.commit.extract_and_build()?;
        let archive = self.commit.directory().with_extension("tar");
        Image { program, file: "ringkv", user: USER }.pack(&[&self.image()], &archive)?;
        tests.env(self.commit.variable, program).env(self.variable("IMAGE"), self.image());
        tests.env(self.variable("CHART"), self.commit.directory().join("charts/ringkv"));
        Ok(archive)
    }
}
