//! Backup, restore and export, run as a user runs them.

mod collections;
mod continuous;
mod damage;
mod drill;
mod instant;
mod kills;
mod model;
mod round_trip;
mod s3;

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::contents::{self, Contents};
use serde_json::Value;

/// Starts a cluster that holds `contents`.
async fn start_with(shards: u16, contents: &Contents) -> anyhow::Result<LocalCluster> {
    let cluster = LocalCluster::start(Options::shards(shards)).await?;
    contents::write(&mut cluster.client().await?, contents).await?;
    Ok(cluster)
}

async fn require_contents(cluster: &LocalCluster, expected: &Contents) -> anyhow::Result<()> {
    contents::require_equal(&contents::read(&mut cluster.client().await?).await?, expected)
}

fn backup(cluster: &LocalCluster, location: impl AsRef<OsStr>) -> Ringkv {
    Ringkv::new(["backup"]).arg(location).url(cluster)
}

fn restore(cluster: &LocalCluster, location: impl AsRef<OsStr>) -> Ringkv {
    Ringkv::new(["restore"]).arg(location).url(cluster)
}

fn verify(location: impl AsRef<OsStr>) -> Ringkv {
    Ringkv::new(["backup", "verify"]).arg(location)
}

fn list(location: impl AsRef<OsStr>) -> Ringkv {
    Ringkv::new(["backup", "list"]).arg(location)
}

/// Runs a `list` command, and returns the IDs of the complete backups, oldest first.
async fn complete_ids(list: Ringkv) -> anyhow::Result<Vec<String>> {
    let listed = list.json().await?;
    let backups = listed["backups"].as_array().with_context(|| listed.to_string())?;
    backups.iter().filter(|backup| backup["complete"] == true).map(|it| text(it, "id")).collect()
}

fn text(result: &Value, field: &str) -> anyhow::Result<String> {
    result[field].as_str().map(str::to_owned).with_context(|| format!("no {field} in {result}"))
}

/// Returns the directory of the backup that `result` describes.
fn directory_of(location: &Path, result: &Value) -> anyhow::Result<PathBuf> {
    Ok(location.join(text(result, "cluster_id")?).join(text(result, "id")?))
}

/// Returns the paths of a backup's chunks, sorted by name.
fn chunks_of(location: &Path, result: &Value) -> anyhow::Result<Vec<PathBuf>> {
    let files = fs::read_dir(directory_of(location, result)?)?;
    let mut chunks = files.map(|file| Ok(file?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    chunks.retain(|path| !path.ends_with("manifest.json"));
    chunks.sort();
    ensure!(result["chunks"] == chunks.len(), "{chunks:?} are not the chunks of {result}");
    Ok(chunks)
}

/// Runs a command that must fail with a message that contains all of `words`.
async fn require_failure(command: Ringkv, words: &[&str]) -> anyhow::Result<String> {
    let message = command.failure().await?;
    println!("    {}", message.trim_end());
    ensure!(words.iter().all(|word| message.contains(word)), "expected {words:?} in: {message}");
    Ok(message)
}

/// Writes an encryption key that consists of one repeated byte, and returns the flag for it.
fn key_flag(directory: &Path, byte: u8) -> anyhow::Result<String> {
    let path = directory.join(format!("key-{byte}"));
    fs::write(&path, [byte; 32])?;
    Ok(format!("--key-file={}", path.display()))
}
