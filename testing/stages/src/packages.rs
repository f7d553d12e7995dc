//! Shell. Finds the programs that tasks need, and installs their Debian packages.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::processes::output_of;

/// Installs the packages of missing programs. Each entry pairs a program name or file path with the
/// package that provides it.
///
/// # Errors
/// Fails if a package is missing and installing it is not allowed or does not succeed.
pub fn ensure_installed(programs: &[(&str, &str)], may_install: bool) -> anyhow::Result<()> {
    let missing = programs.iter().filter(|(program, _)| !exists(program));
    let mut packages: Vec<&str> = missing.map(|(_, package)| *package).collect();
    packages.dedup();
    if packages.is_empty() {
        return Ok(());
    }
    let packages = packages.join(" ");
    let may_install = may_install && Path::new("/etc/debian_version").exists() && is_root();
    ensure!(may_install, "missing packages; on Debian: apt-get install {packages}");
    println!("installing {packages} with apt-get");
    // apt fails instead of waiting if another instance is running.
    let lock = File::create("/run/lock/ringkv-packages")?;
    lock.lock()?;
    apt_get("update")?;
    apt_get(&format!("install --yes --no-install-recommends {packages}"))
}

/// Whether a program or file exists. Also searches /usr/sbin, which is not on every user's `PATH`.
#[must_use]
pub fn exists(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories = std::env::split_paths(&path).chain([Path::new("/usr/sbin").into()]);
    directories.any(|directory| directory.join(program).is_file())
}

fn is_root() -> bool {
    Command::new("id").arg("-u").output().is_ok_and(|output| output.stdout.trim_ascii() == b"0")
}

fn apt_get(words: &str) -> anyhow::Result<()> {
    let mut command = Command::new("apt-get");
    command.arg("--quiet").args(words.split(' ')).env("DEBIAN_FRONTEND", "noninteractive");
    // In runlevel 1, packages do not start their services on installation.
    output_of(command.env("RUNLEVEL", "1")).map(drop)
}
