//! Shell. Creates a cluster's Secrets: the internal token and the client password. The operator
//! generates each once and never changes it. Also checks the Secrets that users supply.

use crd::JobSettings;
use k8s_openapi::api::core::v1::Secret as SecretObject;
use kube::api::{Api, PostParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Client, Error, ResourceExt};
use shard_api::Secret;
use shell::rng::{OsRng, Rng as _};

use crate::build::jobs::{CA_CERTIFICATE, ENCRYPTION_KEY};
use crate::build::{PASSWORD, TOKEN, secret};
use crate::error::ReconcileError;
use crate::kubernetes::owner;
use crate::kubernetes::watches::Watched;
use crate::validate::ValidCluster;

/// Creates the Secrets that do not exist yet, and returns the internal token.
pub(crate) async fn ensure(
    client: &Client,
    watched: &Watched,
    cluster: &ValidCluster,
) -> Result<Secret, ReconcileError> {
    let api: Api<SecretObject> = Api::namespaced(client.clone(), &cluster.namespace);
    let token = get_or_create(&api, watched, cluster, TOKEN).await?;
    let token =
        value(&token, TOKEN).and_then(|token| Secret::new(token).ok()).ok_or_else(|| {
            let name = cluster.names().internal_secret();
            ReconcileError::Failed(format!(
                "Secret {name} has no valid `token`; delete it so that the operator recreates it"
            ))
        })?;
    match cluster.spec.auth.as_ref().map(|auth| &auth.existing_secret) {
        Some(Some(name)) => require(&api, "auth.existingSecret", name, Some(PASSWORD)).await?,
        Some(None) => drop(get_or_create(&api, watched, cluster, PASSWORD).await?),
        None => {}
    }
    Ok(token)
}

/// Returns the Secret for `key`, creating it with a random value if it does not exist.
async fn get_or_create(
    api: &Api<SecretObject>,
    watched: &Watched,
    cluster: &ValidCluster,
    key: &str,
) -> Result<SecretObject, ReconcileError> {
    let generated = format!("{:032x}{:032x}", OsRng.next_u128(), OsRng.next_u128());
    let desired = secret(cluster, key, &generated);
    let name = desired.name_any();
    let display_name = format!("Secret {}/{name}", cluster.namespace);
    let found = match watched.secrets.get(&ObjectRef::from_obj(&desired)) {
        Some(seen) => (*seen).clone(),
        None => match api.create(&PostParams::default(), &desired).await {
            Ok(created) => return Ok(created),
            Err(Error::Api(status)) if status.code == 409 => api
                .get(&name)
                .await
                .map_err(ReconcileError::context(format!("read {display_name}")))?,
            Err(error) => {
                return Err(ReconcileError::context(format!("create {display_name}"))(error));
            }
        },
    };
    match owner::check(&display_name, &found.metadata, &desired.metadata) {
        Err(former @ ReconcileError::Waiting(_)) => Err(former),
        // The Secret is only read, so one that a user has created is acceptable.
        _ => Ok(found),
    }
}

/// Checks the Secrets that a Job needs. Without them its pod would wait, and not say why.
pub(crate) async fn require_for_job(
    client: &Client,
    cluster: &ValidCluster,
    section: &str,
    job: &JobSettings,
) -> Result<(), ReconcileError> {
    let api = Api::namespaced(client.clone(), &cluster.namespace);
    for (field, name, key) in [
        ("credentialsSecret", &job.credentials_secret, None),
        ("encryptionKeySecret", &job.encryption_key_secret, Some(ENCRYPTION_KEY)),
        ("caSecret", &job.ca_secret, Some(CA_CERTIFICATE)),
    ] {
        if let Some(name) = name {
            require(&api, &format!("{section}.{field}"), name, key).await?;
        }
    }
    Ok(())
}

/// Checks that the Secret that this field of the spec names exists, and has `key` if one is given.
async fn require(
    api: &Api<SecretObject>,
    field: &str,
    name: &str,
    key: Option<&str>,
) -> Result<(), ReconcileError> {
    let secret = api.get_opt(name).await;
    let secret = secret.map_err(ReconcileError::context(format!("read Secret {name}")))?;
    let problem = match (secret, key) {
        (None, None) => "does not exist; create it".to_owned(),
        (None, Some(key)) => format!("does not exist; create it with the key `{key}`"),
        (Some(it), Some(key)) if value(&it, key).is_none() => format!("has no key `{key}`; add it"),
        (Some(_), _) => return Ok(()),
    };
    Err(ReconcileError::Failed(format!("Secret {name} (spec.{field}) {problem}")))
}

fn value<'a>(secret: &'a SecretObject, key: &str) -> Option<&'a [u8]> {
    secret.data.as_ref()?.get(key).map(|value| &*value.0)
}
