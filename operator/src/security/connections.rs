//! Pure. The Secret of each user, with everything that an application needs to connect.

use std::collections::BTreeMap;

use crd::ConnectionSecret;
use crd::names::{OPERATOR_USER, ROUTER_RESP_PORT};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use shard_api::{Account, Secret, Users};
use tls::CA_FILE;

use super::users::operator_password;
use super::{Data, Kind, Secrets};
use crate::build::{Manifest, PASSWORD, USERS, connection_secret};
use crate::validate::ValidCluster;

/// Limit on the users that get a Secret, so that a reconcile can write them all.
pub(crate) const MAX_CONNECTION_SECRETS: usize = 500;
/// The annotation with the Secret's own `<namespace>/<name>`. Tools that copy a Secret may keep its
/// labels, and the operator must not delete their copies.
const ORIGINAL: &str = "ringkv.dev/original";
const DEFAULT_USER: &str = "default";
/// Every character that RFC 3986 does not list as unreserved.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Whether this release can read the password and the users that the routers have. If only theirs
/// can, the Secrets must stay as they are.
pub(crate) fn are_logins_known(
    cluster: &ValidCluster,
    password: Option<&Secret>,
    secrets: &Secrets,
) -> bool {
    let file = secrets.get(&Kind::Users).and_then(|data| data.get(USERS));
    cluster.spec.auth.is_none()
        || password.is_some() && file.is_none_or(|bytes| Users::parse(bytes).is_ok())
}

/// Builds the Secrets, starting with that of the default user. `password` is the cluster's, and
/// `secrets` has the users and the CAs that the routers were given.
pub(crate) fn desired(
    cluster: &ValidCluster,
    password: Option<&Secret>,
    secrets: &Secrets,
) -> Vec<Manifest> {
    if cluster.spec.auth.is_none() {
        return Vec::new();
    }
    let file = secrets.get(&Kind::Users).and_then(|data| data.get(USERS));
    let users = file.and_then(|bytes| Users::parse(bytes).ok()).unwrap_or_default();
    let mut logins: BTreeMap<String, &Secret> = users.logins().collect();
    logins.remove(OPERATOR_USER);
    // A line for the default user announces its next password.
    let default = logins.remove(DEFAULT_USER).or(password).map(|it| (DEFAULT_USER.to_owned(), it));
    let manifests = default.into_iter().chain(logins).map(|(user, password)| {
        // The single password is an admin's while the line for the default user is off.
        let is_on = users.get(&user).is_some_and(Account::is_on);
        manifest(cluster, &user, password, users.first_database(&user).filter(|_| is_on), secrets)
    });
    // One more than the limit tells the caller that there are too many.
    manifests.take(MAX_CONNECTION_SECRETS + 1).collect()
}

/// Builds the Secret of the operator's own user, once the routers accept its password.
pub(crate) fn of_operator(cluster: &ValidCluster, secrets: &Secrets) -> Option<Manifest> {
    let password = operator_password(secrets).filter(|_| cluster.spec.auth.is_some())?;
    Some(manifest(cluster, OPERATOR_USER, &password, None, secrets))
}

fn manifest(
    cluster: &ValidCluster,
    user: &str,
    password: &Secret,
    database: Option<u8>,
    secrets: &Secrets,
) -> Manifest {
    let name = secret_name(&cluster.name, user);
    let mut listed = cluster.spec.auth.iter().flat_map(|auth| &auth.connection_secrets);
    let mut extra: ConnectionSecret =
        listed.find(|it| it.user == user).cloned().unwrap_or_default();
    extra.annotations.insert(ORIGINAL.to_owned(), format!("{}/{name}", cluster.namespace));
    let data = data(cluster, user, password, database, secrets.get(&Kind::PublishedCas));
    connection_secret(cluster, name, &data, extra)
}

/// Whether a Secret with the cluster's label is one that [`desired`] has built.
pub(crate) fn is_original(secret: &ObjectMeta) -> bool {
    let place = secret.namespace.as_ref().zip(secret.name.as_ref());
    let marked = secret.annotations.as_ref().and_then(|all| all.get(ORIGINAL));
    place.is_some_and(|(namespace, name)| marked == Some(&format!("{namespace}/{name}")))
}

/// Whether [`desired`] has built a Secret of this name in any namespace. After a restore into
/// another one, it must be taken over, or it would send applications to the original cluster.
pub(crate) fn is_adoptable(secret: &ObjectMeta) -> bool {
    let marked = secret.annotations.as_ref().and_then(|all| all.get(ORIGINAL)?.split_once('/'));
    marked.is_some_and(|(_, name)| secret.name.as_deref() == Some(name))
}

/// A name that Kubernetes does not allow gets a dot and a hash, so no two users share a Secret.
fn secret_name(cluster: &str, user: &str) -> String {
    let lowercase = user.to_ascii_lowercase();
    let words = lowercase.split(|it: char| !it.is_ascii_alphanumeric());
    let plain = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    if plain == user {
        return format!("{cluster}-user-{user}");
    }
    let hash = ring::Point::of(user.as_bytes()).0 >> 88;
    format!("{}.{hash:010x}", format!("{cluster}-user-{plain}").trim_end_matches('-'))
}

/// `database` is the first one that the user's role names. `cas` is the Secret for clients, which
/// exists while the routers have a certificate.
fn data(
    cluster: &ValidCluster,
    user: &str,
    password: &Secret,
    database: Option<u8>,
    cas: Option<&Data>,
) -> Data {
    let host = host(cluster);
    let scheme = if cas.is_some() { "rediss" } else { "redis" };
    let encode = |bytes| percent_encode(bytes, ESCAPED).to_string();
    let login = [user.as_bytes(), password.reveal()].map(encode).join(":");
    let path = database.map(|number| format!("/{number}")).unwrap_or_default();
    let url = format!("{scheme}://{login}@{host}:{ROUTER_RESP_PORT}{path}");
    let entries = [
        ("username", user.into()),
        (PASSWORD, password.reveal().to_vec()),
        ("host", host.into_bytes()),
        ("port", ROUTER_RESP_PORT.to_string().into_bytes()),
        ("url", url.into_bytes()),
    ];
    let ca = cas.and_then(|it| it.get(CA_FILE)).map(|it| (CA_FILE, it.clone()));
    let database = database.map(|number| ("database", number.to_string().into_bytes()));
    entries
        .into_iter()
        .chain(database)
        .chain(ca)
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

/// The client Service, unless a supplied certificate is only known to be valid for other names.
fn host(cluster: &ValidCluster) -> String {
    let clients = cluster.spec.tls.as_ref().map(|tls| &tls.clients);
    let supplied = clients.filter(|it| it.secret_name.is_some());
    let name = supplied.and_then(|it| it.dns_names.iter().find(|name| !name.starts_with('*')));
    name.cloned().unwrap_or_else(|| format!("{}.{}.svc", cluster.name, cluster.namespace))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use k8s_openapi::api::core::v1::Secret as Object;
    use kube::ResourceExt as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::validate::tests::valid;

    fn build(spec: &Value, users: &str, ca: Option<&str>) -> Vec<Object> {
        let file = |key: &str, text: &str| Data::from([(key.to_owned(), text.into())]);
        let mut secrets = Secrets::from([(Kind::Users, file(USERS, users))]);
        secrets.extend(ca.map(|ca| (Kind::PublishedCas, file(CA_FILE, ca))));
        let manifests = desired(&valid(spec), Secret::new(b"a b").ok().as_ref(), &secrets);
        manifests.iter().map(|it| serde_json::from_value(json!(it.object)).unwrap()).collect()
    }

    fn text<'a>(secret: &'a Object, key: &str) -> &'a str {
        str::from_utf8(&secret.data.as_ref().unwrap()[key].0).unwrap()
    }

    #[test]
    fn each_user_gets_a_url_with_the_newest_password() {
        assert_eq!(build(&json!({}), "shop write a", None), []);
        let all = build(&json!({ "auth": {} }), "a@b read old p@ss/é%", None);
        assert_eq!(all[0].name_any(), "demo-user-default");
        assert_eq!(text(&all[0], "url"), "redis://default:a%20b@demo.shop.svc:6379");
        assert_eq!(text(&all[1], "url"), "redis://a%40b:p%40ss%2F%C3%A9%25@demo.shop.svc:6379");
        assert_eq!([text(&all[1], "username"), text(&all[1], "password")], ["a@b", "p@ss/é%"]);

        let clients = json!({ "secretName": "own", "dnsNames": ["*.example.com", "example.com"] });
        let spec = json!({ "auth": {}, "tls": { "clients": clients } });
        let all = build(&spec, "default admin next", Some("CA"));
        assert_eq!((all.len(), text(&all[0], CA_FILE)), (1, "CA"));
        assert_eq!(text(&all[0], "url"), "rediss://default:next@example.com:6379");
    }

    #[test]
    fn the_url_of_a_confined_user_selects_its_first_listed_database() {
        let all = build(&json!({ "auth": {} }), "shop write:3,1 pw", None);
        assert_eq!(text(&all[1], "url"), "redis://shop:pw@demo.shop.svc:6379/3");
        assert_eq!(text(&all[1], "database"), "3");
        assert!(!all[0].data.as_ref().unwrap().contains_key("database"));
    }

    #[test]
    fn metadata_reaches_only_its_user_and_a_copy_is_not_an_original() {
        let labels = json!({ "team": "shop", crd::names::CLUSTER_LABEL: "other" });
        let listed = json!([{ "user": "shop", "labels": labels, "annotations": { "to": "app" } }]);
        let all = build(&json!({ "auth": { "connectionSecrets": listed } }), "shop read a", None);
        assert!(!all[0].annotations().contains_key("to"));
        assert_eq!([&all[1].annotations()["to"], &all[1].labels()["team"]], ["app", "shop"]);
        assert_eq!(all[1].labels()[crd::names::CLUSTER_LABEL], "demo");
        assert!(is_original(&all[1].metadata));
        let copy = ObjectMeta { namespace: Some("app".to_owned()), ..all[1].metadata.clone() };
        assert!(!is_original(&copy) && !is_original(&ObjectMeta::default()));
        let renamed = ObjectMeta { name: Some("demo-user-other".to_owned()), ..copy.clone() };
        assert_eq!(
            [&copy, &renamed, &ObjectMeta::default()].map(is_adoptable),
            [true, false, false]
        );
    }

    #[test]
    fn every_user_name_gives_a_valid_and_distinct_name() {
        let longest = "X".repeat(128);
        let users = ["a-b", "a_b", "A-b", "a.b", "a--b", "-a-b", "@", "@@", &longest];
        let names = BTreeSet::from(users.map(|user| secret_name(&"c".repeat(40), user)));
        assert_eq!(names.len(), users.len());
        for name in names {
            let is_label = |part: &str| {
                part.trim_matches('-') == part
                    && part.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '-'))
            };
            assert!(name.len() <= 253 && name.split('.').all(is_label), "{name}");
        }
    }
}
