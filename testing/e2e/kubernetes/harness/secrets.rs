//! Shell. Reads and writes Secrets, and waits until a cluster's pods have loaded their TLS files.

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use e2e::resp::Access;
use e2e::transport::Tls;
use serde_json::{Value, json};
use tls::{Files, Report, Reports};

use super::cluster::{Cluster, SETTLE_TIMEOUT, condition};
use super::kubectl::Kubectl;
use super::wait;

/// Creates a Secret, or sets these keys in it.
pub(crate) fn apply(
    kubectl: &Kubectl,
    name: &str,
    data: impl IntoIterator<Item = (&'static str, impl Into<Value>)>,
) -> anyhow::Result<()> {
    kubectl.apply(&json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": name },
        "stringData": Value::from_iter(data),
    }))
}

/// Returns the value of a key in a Secret.
pub(crate) fn text(kubectl: &Kubectl, name: &str, key: &str) -> anyhow::Result<String> {
    let bytes = decode(&kubectl.get(&["secret", name])?, key);
    Ok(String::from_utf8(bytes.with_context(|| format!("the Secret {name} has no key {key}"))?)?)
}

fn decode(secret: &Value, key: &str) -> Option<Vec<u8>> {
    STANDARD.decode(secret["data"][key].as_str()?).ok()
}

/// The contents of the TLS Secrets that a cluster's pods mount.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mounted {
    pub(crate) internal: Files,
    pub(crate) clients: Files,
}

impl Cluster {
    /// Returns the CA certificates that the operator has published for clients.
    pub(crate) fn client_ca(&self) -> anyhow::Result<String> {
        text(&self.kubectl, &format!("{}-ca", self.name), "ca.crt")
    }

    /// Returns the CA and the generated password, as far as the spec asks for them.
    pub(crate) fn access(&self) -> anyhow::Result<Access> {
        let spec = &self.get()?["spec"];
        let tls = spec["tls"].is_object().then(|| Tls::trusting(&self.client_ca()?));
        let secret = format!("{}-auth", self.name);
        let password =
            (spec["allowAnonymous"] != true).then(|| text(&self.kubectl, &secret, "password"));
        Ok(Access { tls: tls.transpose()?, password: password.transpose()? })
    }

    /// Fetches the TLS Secrets that the pods mount.
    pub(crate) fn mounted(&self) -> anyhow::Result<Mounted> {
        let files = |suffix: &str| -> anyhow::Result<Files> {
            let secret = self.kubectl.get(&["secret", &format!("{}-{suffix}", self.name)])?;
            Ok(Files::from_entries(|key| decode(&secret, key))?)
        };
        Ok(Mounted { internal: files("internal-tls")?, clients: files("router-tls")? })
    }

    /// Waits until the condition `Tls` is true for this reason, and all pods have loaded the
    /// current Secrets. Returns those.
    pub(crate) fn wait_tls(&self, reason: &str) -> anyhow::Result<Mounted> {
        self.wait_tls_with(&format!("TLS is {reason}"), reason, |_| true)
    }

    /// Like [`Self::wait_tls`], but also waits until the Secrets satisfy `is_expected`. A request
    /// leaves the generation unchanged, so only its effect tells a new condition from the old one.
    pub(crate) fn wait_tls_with(
        &self,
        what: &str,
        reason: &str,
        is_expected: impl Fn(&Mounted) -> bool,
    ) -> anyhow::Result<Mounted> {
        wait::until(what, SETTLE_TIMEOUT, || {
            let resource = self.get()?;
            let (status, found) = (&resource["status"], condition(&resource, "Tls"));
            let found = found.context("there is no condition Tls")?;
            let is_current = status["observedGeneration"] == resource["metadata"]["generation"];
            ensure!(
                is_current && found["status"] == "True" && found["reason"] == reason,
                "{found}"
            );
            let mounted = self.mounted()?;
            let is_reported = status["tls"]["digest"] == mounted.internal.digest();
            ensure!(is_reported && is_expected(&mounted), "{}, {mounted:?}", status["tls"]);
            self.require_loaded(&mounted)?;
            Ok(mounted)
        })
    }

    /// Checks that every pod reports these files at `GET /tls`. It checks nothing on other
    /// Kubernetes clusters, where the NetworkPolicy blocks the API server's proxy.
    pub(crate) fn require_loaded(&self, expected: &Mounted) -> anyhow::Result<()> {
        if !self.settings.own_cluster {
            return Ok(());
        }
        let is_loaded = |report: Option<&Report>, files: &Files| match report {
            Some(report) => report.digest == files.digest(),
            None => !files.mode.accepts_tls(),
        };
        for (component, port) in [("node", 6401), ("router", 5000)] {
            for (name, pod) in self.pods(component)? {
                let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default();
                let path = format!("/api/v1/namespaces/{namespace}/pods/{name}:{port}/proxy/tls");
                let text = self.kubectl.raw(&path)?;
                let Reports { internal, clients } = serde_json::from_str(&text).context(path)?;
                let is_current = is_loaded(internal.as_ref(), &expected.internal)
                    && (component == "node" || is_loaded(clients.as_ref(), &expected.clients));
                ensure!(is_current, "{name} reports {text}, but was given {expected:?}");
            }
        }
        Ok(())
    }
}
