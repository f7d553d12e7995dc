//! Shell. Creates a cluster's Secrets: the internal token and the client password. The operator
//! generates each once and never changes it.

use k8s_openapi::api::core::v1::Secret as SecretObject;
use kube::api::{Api, PostParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Client, Error, ResourceExt};
use shard_api::Secret;
use shell::rng::{OsRng, Rng as _};

use crate::build::{PASSWORD, TOKEN, secret};
use crate::error::ReconcileError;
use crate::owner;
use crate::validate::ValidCluster;
use crate::watches::Watched;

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
        Some(Some(name)) => require_password(&api, name).await?,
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

async fn require_password(api: &Api<SecretObject>, name: &str) -> Result<(), ReconcileError> {
    let secret = api.get_opt(name).await;
    let problem = match secret.map_err(ReconcileError::context(format!("read Secret {name}")))? {
        None => "does not exist; create it with the key `password`",
        Some(secret) if value(&secret, PASSWORD).is_none() => "has no key `password`; add it",
        Some(_) => return Ok(()),
    };
    Err(ReconcileError::Failed(format!("Secret {name} (spec.auth.existingSecret) {problem}")))
}

fn value<'a>(secret: &'a SecretObject, key: &str) -> Option<&'a [u8]> {
    secret.data.as_ref()?.get(key).map(|value| &*value.0)
}
