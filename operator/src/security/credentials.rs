//! Shell. Checks the Secrets that users supply, and that pods mount directly.

use crd::JobSettings;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::Api;

use crate::build::jobs::{CA_CERTIFICATE, ENCRYPTION_KEY};
use crate::error::ReconcileError;
use crate::jobs::storage::JobSecrets;

/// Checks the Secrets that a Job needs. Without them its pod would wait, and not say why.
pub(crate) async fn require_for_job(
    client: &Client,
    namespace: &str,
    section: &str,
    job: &JobSettings,
) -> Result<JobSecrets, ReconcileError> {
    let api = Api::namespaced(client.clone(), namespace);
    let mut found = JobSecrets::default();
    let JobSecrets { credentials, encryption_key, ca } = &mut found;
    for (secret, field, name, key) in [
        (credentials, "credentialsSecret", &job.credentials_secret, None),
        (encryption_key, "encryptionKeySecret", &job.encryption_key_secret, Some(ENCRYPTION_KEY)),
        (ca, "caSecret", &job.ca_secret, Some(CA_CERTIFICATE)),
    ] {
        if let Some(name) = name {
            *secret = Some(require(&api, &format!("{section}.{field}"), name, key).await?);
        }
    }
    Ok(found)
}

/// Reads the Secret that this field of the spec names. It must have `key`, if one is given.
pub(crate) async fn require(
    api: &Api<Secret>,
    field: &str,
    name: &str,
    key: Option<&str>,
) -> Result<Secret, ReconcileError> {
    let secret = api.get_opt(name).await;
    let secret = secret.map_err(ReconcileError::context(format!("read Secret {name}")))?;
    let problem = match (secret, key) {
        (None, None) => "does not exist; create it".to_owned(),
        (None, Some(key)) => format!("does not exist; create it with the key `{key}`"),
        (Some(it), Some(key)) if value(&it, key).is_none() => format!("has no key `{key}`; add it"),
        (Some(it), _) => return Ok(it),
    };
    Err(ReconcileError::Failed(format!("Secret {name} (spec.{field}) {problem}")))
}

pub(crate) fn value<'a>(secret: &'a Secret, key: &str) -> Option<&'a [u8]> {
    secret.data.as_ref()?.get(key).map(|value| &*value.0)
}
