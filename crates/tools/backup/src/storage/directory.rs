//! Shell. Storage in a directory. Only the owner can read the files and directories it creates.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::RwLock;

use super::{Files, MAX_LISTED_FILES};
use crate::error::StorageProblem;
use crate::layout::TEMPORARY_SUFFIX;

type Result<T> = std::result::Result<T, StorageProblem>;

pub(super) struct Directory {
    root: PathBuf,
    /// Shared by running writes. They continue on their threads when a backup is cancelled, and
    /// the cleanup must see their files.
    writes: Arc<RwLock<()>>,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, writes: Arc::default() }
    }

    pub(super) async fn prepare(&self) -> Result<()> {
        self.run("", |path| Ok(create_directories(path)?)).await
    }

    pub(super) async fn put(&self, path: &str, data: Bytes) -> Result<()> {
        let temporary = self.root.join(format!("{path}{TEMPORARY_SUFFIX}"));
        let running = Arc::clone(&self.writes).read_owned().await;
        self.run(path, move |path| {
            let _running = running;
            create_directories(parent(path))?;
            let mut file =
                File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
            let written = file.write_all(&data);
            drop(data);
            let stored =
                written.and_then(|()| file.sync_all()).and_then(|()| fs::rename(&temporary, path));
            // A leftover would take space on a full disk, and make a retry fail.
            stored.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
            Ok(sync_parent(path)?)
        })
        .await
    }

    pub(super) async fn get(&self, path: &str, max_bytes: u64) -> Result<Vec<u8>> {
        self.run(path, move |path| {
            let file = File::open(path)?;
            let bytes = file.metadata()?.len();
            if bytes > max_bytes {
                return Err(StorageProblem::TooLarge);
            }
            let mut data = Vec::with_capacity(bytes as usize);
            file.take(bytes).read_to_end(&mut data)?;
            Ok(data)
        })
        .await
    }

    pub(super) async fn directories(&self, path: &str) -> Result<Vec<String>> {
        Ok(self.run(path, |path| list(path, fs::Metadata::is_dir)).await?.into_keys().collect())
    }

    pub(super) async fn files(&self, path: &str) -> Result<Files> {
        drop(self.writes.write().await);
        self.run(path, |path| list(path, fs::Metadata::is_file)).await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        self.run(path, |path| Ok(fs::remove_file(path).and_then(|()| sync_parent(path))?)).await
    }

    pub(super) async fn remove_link(&self, path: &str) -> Result<bool> {
        self.run(path, |path| {
            let is_link = path.is_symlink();
            if is_link {
                fs::remove_file(path)?;
            }
            Ok(is_link)
        })
        .await
    }

    pub(super) async fn remove_if_empty(&self, path: &str) {
        // This fails if the user keeps other files in the directory, and then it should stay.
        let _ = self.run(path, |path| Ok(fs::remove_dir(path)?)).await;
    }

    async fn run<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(&Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let path = self.root.join(path);
        let result = shell::blocking::run(move || work(&path)).await;
        result.map_err(|error| StorageProblem::Other(error.to_string()))?
    }
}

fn list(directory: &Path, is_wanted: fn(&fs::Metadata) -> bool) -> Result<Files> {
    let mut found = Files::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = match fs::metadata(entry.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if let (true, Ok(name)) = (is_wanted(&metadata), entry.file_name().into_string()) {
            found.insert(name, metadata.len());
        }
        if found.len() > MAX_LISTED_FILES {
            return Err(StorageProblem::TooLarge);
        }
    }
    Ok(found)
}

/// Creates a directory and its missing ancestors durably.
fn create_directories(path: &Path) -> io::Result<()> {
    let exists = |path: &Path| path.as_os_str().is_empty() || path.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(|path| !exists(path)).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    missing.into_iter().try_for_each(sync_parent)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    shell::durable_file::sync_dir(parent(path))
}
