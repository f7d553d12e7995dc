//! Shell. The secrets of a cluster: the token of operator, servers and routers, and the password of
//! clients. Each is drawn once and never changed by the operator.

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

/// Makes the secrets that are not there yet; the token.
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
                "the Secret {name} has no usable `token`; delete it and it is made anew"
            ))
        })?;
    match cluster.spec.auth.as_ref().map(|auth| &auth.existing_secret) {
        Some(Some(name)) => demand_password(&api, name).await?,
        Some(None) => drop(drawn_once(&api, watched, cluster, PASSWORD).await?),
        None => {}
    }
    Ok(token)
}

/// The Secret of that key, made if there is none, and never changed.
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
        // It is only read, so it may as well have been made by a user.
        _ => Ok(found),
    }
}

async fn demand_password(api: &Api<SecretObject>, name: &str) -> Result<(), Obstacle> {
    let secret = api.get_opt(name).await;
    let problem = match secret.map_err(Obstacle::to(format!("read the Secret {name}")))? {
        None => "does not exist: make it, with the key `password`",
        Some(secret) if value(&secret, PASSWORD).is_none() => "has no key `password`",
        Some(_) => return Ok(()),
    };
    Err(Obstacle::Failed(format!("the Secret {name} of spec.auth.existingSecret {problem}")))
}

fn value<'a>(secret: &'a SecretObject, key: &str) -> Option<&'a [u8]> {
    secret.data.as_ref()?.get(key).map(|value| &*value.0)
}
