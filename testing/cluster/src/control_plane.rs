//! Shell. A Kubernetes control plane on loopback, for tests that act as the kubelet themselves. It
//! runs etcd, the API server and the controllers that need no nodes, and starts in seconds.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use stages::Cleanup;

use crate::layout::Layout;
use crate::wait::{self, Poll};
use crate::{NODES_FILE, daemons, install, up};

const APPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A running control plane. Dropping it stops its processes.
pub struct ControlPlane {
    layout: Layout,
    cleanup: Option<Cleanup>,
}

impl ControlPlane {
    /// Starts an empty control plane in `directory`. Call [`crate::prepare_without_nodes`] first.
    ///
    /// # Errors
    /// Fails if a dependency is missing, the directory is not a test cluster's, or a component does
    /// not start.
    pub fn start(directory: &Path) -> anyhow::Result<Self> {
        let installed = install::install(false)?;
        let layout = Layout::without_nodes(directory);
        // Stop any processes left over from a killed test run.
        daemons::stop(&daemons::records(&layout))?;
        if directory.exists() {
            let is_ours = directory.join(NODES_FILE).exists();
            if !is_ours {
                bail!("{} is not the directory of a test cluster", directory.display());
            }
            fs::remove_dir_all(directory).context("cannot empty the directory")?;
        }
        fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        fs::write(layout.path(NODES_FILE), "0").context("cannot write to the directory")?;
        let plane =
            Self { layout, cleanup: Some(crate::schedule("stop-control-plane", directory)?) };
        up::start_without_nodes(&plane.layout, &installed)
            .context("the control plane did not start")?;
        Ok(plane)
    }

    /// Applies a manifest of CRDs and waits until they are established.
    ///
    /// # Errors
    /// Fails if the API server does not accept and establish them in time.
    pub fn apply(&self, manifest: &Path) -> anyhow::Result<()> {
        let manifest = manifest.display().to_string();
        let apply = ["apply", "--server-side", "--filename", &manifest];
        let condition = "--for=condition=Established";
        let established = ["wait", condition, "--timeout=4s", "--filename", &manifest];
        // Retry, because kubectl can time out on a busy machine.
        wait::until("the CRDs", APPLY_TIMEOUT, None, || {
            let applied = up::kubectl(&self.layout, &apply);
            let result = applied.and_then(|_| up::kubectl(&self.layout, &established));
            Ok(match result {
                Ok(_) => Poll::Ready(()),
                Err(error) => Poll::Pending(format!("{error:#}")),
            })
        })
    }

    /// Returns the path of the admin kubeconfig.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.layout.admin_kubeconfig()
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.cleanup.take().map(Cleanup::run) {
            println!("cannot stop the control plane: {error:#}");
        }
    }
}
