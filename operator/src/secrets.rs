//! Shell. Creates a cluster's Secrets: the internal token and the client password. The operator
//! generates each once and never changes it.

use k8s_openapi::api::core::v1::Secret as SecretObject;
use kube::api::{Api, PostParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Client, Error, ResourceExt};
use shard_api::Secret;
use shell::rng::{OsRng, Rng as _};

use crate::build::{PASSWORD, TOKEN, secret};
use crate::obstacle::Obstacle;
use crate::owner;
use crate::validate::ValidCluster;
use crate::watches::Watched;

/// Creates the Secrets that do not exist yet, and returns the internal token.
pub(crate) async fn provide(
    client: &Client,
    watched: &Watched,
    cluster: &ValidCluster,
) -> Result<Secret, Obstacle> {
    let api: Api<SecretObject> = Api::namespaced(client.clone(), &cluster.namespace);
    let token = drawn_once(&api, watched, cluster, TOKEN).await?;
    let token =
        value(&token, TOKEN).and_then(|token| Secret::new(token).ok()).ok_or_else(|| {
            let name = cluster.names().internal_secret();
            Obstacle::Failed(format!(
                "Secret {name} has no valid `token`; delete it so that the operator recreates it"
            ))
        })?;
    match cluster.spec.auth.as_ref().map(|auth| &auth.existing_secret) {
        Some(Some(name)) => demand_password(&api, name).await?,
        Some(None) => drop(drawn_once(&api, watched, cluster, PASSWORD).await?),
        None => {}
    }
    Ok(token)
}

/// Returns the Secret for `key`, creating it with a random value if it does not exist.
async fn drawn_once(
    api: &Api<SecretObject>,
    watched: &Watched,
    cluster: &ValidCluster,
    key: &str,
) -> Result<SecretObject, Obstacle> {
    let drawn = format!("{:032x}{:032x}", OsRng.next_u128(), OsRng.next_u128());
    let wanted = secret(cluster, key, &drawn);
    let name = wanted.name_any();
    let called = format!("Secret {}/{name}", cluster.namespace);
    let found = match watched.secrets.get(&ObjectRef::from_obj(&wanted)) {
        Some(seen) => (*seen).clone(),
        None => match api.create(&PostParams::default(), &wanted).await {
            Ok(created) => return Ok(created),
            Err(Error::Api(status)) if status.code == 409 => {
                api.get(&name).await.map_err(Obstacle::to(format!("read {called}")))?
            }
            Err(error) => return Err(Obstacle::to(format!("create {called}"))(error)),
        },
    };
    match owner::check(&called, &found.metadata, &wanted.metadata) {
        Err(former @ Obstacle::Waiting(_)) => Err(former),
        // The Secret is only read, so one that a user has created is acceptable.
        _ => Ok(found),
    }
}

async fn demand_password(api: &Api<SecretObject>, name: &str) -> Result<(), Obstacle> {
    let secret = api.get_opt(name).await;
    let problem = match secret.map_err(Obstacle::to(format!("read Secret {name}")))? {
        None => "does not exist; create it with the key `password`",
        Some(secret) if value(&secret, PASSWORD).is_none() => "has no key `password`; add it",
        Some(_) => return Ok(()),
    };
    Err(Obstacle::Failed(format!("Secret {name} (spec.auth.existingSecret) {problem}")))
}

fn value<'a>(secret: &'a SecretObject, key: &str) -> Option<&'a [u8]> {
    secret.data.as_ref()?.get(key).map(|value| &*value.0)
}
