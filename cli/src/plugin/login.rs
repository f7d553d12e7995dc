//! Shell. Gathers the password and the TLS settings for a cluster's routers, from the options, the
//! cluster's Secrets or a prompt.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use crd::names::OPERATOR_USER;
use ring::ClusterVersion;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use serde_json::Value;
use shard_api::{MAX_SECRET_BYTES, Secret};
use tempfile::NamedTempFile;
use tls::{CA_FILE, CERTIFICATE_FILE};

use super::cluster::Cluster;
use super::resource::{entries, text};
use crate::failure::Failure;
use crate::options::tls::TlsOptions;

/// Options for logging in to a router.
#[derive(Debug, Args)]
#[command(mut_arg("ca_file", |it| it.help(CA_HELP)))]
#[command(mut_arg("server_name", |it| it.help(SERVER_NAME_HELP)))]
pub(super) struct LoginOptions {
    /// ringkv user to log in as; prompts for the password unless --password-file is given
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// File with the password [default: the one in the cluster's Secret]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsOptions,
}

const CA_HELP: &str = "File with the CAs to trust for TLS [default: those in the cluster's Secret]";
const SERVER_NAME_HELP: &str =
    "Name to expect in the routers' certificate [default: one of the cluster's names]";

/// What a client needs to connect to a router.
pub(super) struct Login {
    pub(super) user: Option<String>,
    pub(super) password: Option<Secret>,
    /// `None` for plaintext.
    pub(super) tls: Option<TlsOptions>,
    /// The file that `tls` names, if the CAs came from a Secret.
    _ca: Option<NamedTempFile>,
}

impl LoginOptions {
    /// Completes the options. Reads a Secret only if no option replaces it.
    pub(super) async fn resolve(&self, cluster: &Cluster) -> Result<Login, Failure> {
        let mut tls = uses_tls(&cluster.resource["spec"], &self.tls)?.then(|| self.tls.clone());
        let mut ca = None;
        if let Some(tls) = &mut tls {
            if tls.ca_file.is_none() {
                ca = published_ca(cluster).await?;
                tls.ca_file = ca.as_ref().map(|file| file.path().to_owned());
            }
            if tls.server_name.is_none() {
                tls.server_name = Some(server_name(cluster).await);
            }
        }
        let (user, password) = match self.operator_password(cluster).await {
            Some(password) => (Some(OPERATOR_USER.to_owned()), Some(password)),
            None => (self.user.clone(), self.password(cluster).await?),
        };
        Ok(Login { user, password, tls, _ca: ca })
    }

    /// The password of the operator's user, because a users file may restrict the single one.
    /// Whoever may read only the latter still logs in with that.
    async fn operator_password(&self, cluster: &Cluster) -> Option<Secret> {
        let has_users = cluster.resource["spec"]["auth"]["usersSecret"].is_string();
        if !has_users || self.user.is_some() || self.password_file.is_some() {
            return None;
        }
        let name = cluster.names().operator_login_secret();
        Secret::decode(&read_secret(cluster, &name, "password", "").await.ok()??).ok()
    }

    async fn password(&self, cluster: &Cluster) -> Result<Option<Secret>, Failure> {
        let spec = &cluster.resource["spec"];
        let (auth, generated) = (&spec["auth"], cluster.names().auth_secret());
        let version = text(&cluster.resource["status"]["version"]["current"]);
        let password = match (&self.password_file, &self.user) {
            (Some(path), _) => return Secret::read(path).map(Some).map_err(Failure::unavailable),
            (None, Some(user)) => prompt(user).await.map_err(|error| {
                Failure::usage(format!("cannot ask for the password: {error}; use --password-file"))
            })?,
            (None, None) if spec["allowAnonymous"] == true => return Ok(None),
            // An earlier operator may have left the cluster open.
            (None, None) if auth.is_null() && version != ClusterVersion::NEWEST.to_string() => {
                match read_secret(cluster, &generated, "password", "").await {
                    Ok(Some(password)) => password,
                    Ok(None) | Err(_) => return Ok(None),
                }
            }
            (None, None) => {
                let name = auth["existingSecret"].as_str().unwrap_or(&generated);
                let remedy = "log in with --user or --password-file instead";
                read_secret(cluster, name, "password", remedy).await?.ok_or_else(|| {
                    Failure::unavailable(format!("Secret {name} has no password; {remedy}"))
                })?
            }
        };
        let password = Secret::decode(&password).context("the password is invalid")?;
        Ok(Some(password))
    }
}

/// Whether to connect with TLS. While plaintext is allowed, the routers may be switching TLS on or
/// off, and only plaintext is sure to work. The port-forward is encrypted in any case.
fn uses_tls(spec: &Value, given: &TlsOptions) -> Result<bool, Failure> {
    let clients = &spec["tls"]["clients"];
    let is_required = spec["tls"].is_object() && clients["allowPlaintext"] != true;
    let uses_tls = is_required || given.any_given().is_some();
    if uses_tls && clients["clientCaSecret"].is_string() && given.client_cert_file.is_none() {
        return Err(Failure::usage(
            "this cluster requires a client certificate; use --client-cert-file and \
             --client-key-file",
        ));
    }
    Ok(uses_tls)
}

/// Saves the CAs that the operator has published. A certificate from a public CA may have none.
async fn published_ca(cluster: &Cluster) -> Result<Option<NamedTempFile>, Failure> {
    let remedy = "pass the cluster's CA with --ca-file instead";
    let pem = read_secret(cluster, &cluster.names().ca_secret(), CA_FILE, remedy).await?;
    let save = |pem: Vec<u8>| {
        let mut file = NamedTempFile::with_prefix("ringkv-ca-")?;
        file.write_all(&pem).map(|()| file)
    };
    Ok(pem.map(save).transpose().context("cannot save the CA; check TMPDIR")?)
}

/// A name for which the routers' certificate is valid.
async fn server_name(cluster: &Cluster) -> String {
    let clients = &cluster.resource["spec"]["tls"]["clients"];
    let mut names: Vec<String> = entries(&clients["dnsNames"]).map(|it| text(it).into()).collect();
    if let Some(secret) = clients["secretName"].as_str().filter(|_| names.is_empty())
        && let Ok(Some(pem)) = read_secret(cluster, secret, CERTIFICATE_FILE, "").await
        && let Some(leaf) = tls::certificates(&pem).unwrap_or_default().first()
    {
        names = leaf.dns_names();
    }
    let name = client_name(&names);
    name.unwrap_or_else(|| format!("{}.{}.svc", cluster.name(), cluster.namespace()))
}

/// Picks a name that a client can ask for. The internal name would select the internal certificate.
fn client_name(names: &[String]) -> Option<String> {
    let name = names.iter().find(|name| !name.ends_with(".ringkv.internal"))?;
    Some(name.replace('*', "any"))
}

/// Returns one key of a Secret, or `None` if the Secret or the key is missing.
async fn read_secret(
    cluster: &Cluster,
    name: &str,
    key: &str,
    remedy: &str,
) -> Result<Option<Vec<u8>>, Failure> {
    let secret = cluster.kubectl.get(&[&format!("secret/{name}")]).await;
    let secret = secret.map_err(|failure| Failure::unavailable(format!("{failure}; {remedy}")))?;
    Ok(BASE64_STANDARD.decode(text(&secret["data"][key])).ok().filter(|it| !it.is_empty()))
}

/// Asks for a password on the terminal, even if standard input is a pipe.
async fn prompt(user: &str) -> io::Result<Vec<u8>> {
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    let _echo_off = EchoOff::new(terminal.try_clone()?)?;
    write!(terminal, "Password of {user}: ")?;
    let read = move || {
        let mut line = Vec::new();
        let limit = 2 * MAX_SECRET_BYTES as u64;
        BufReader::new(terminal.take(limit)).read_until(b'\n', &mut line).map(|_| line)
    };
    tokio::task::spawn_blocking(read).await?
}

/// Hides what is typed on a terminal until this is dropped, which also happens after Ctrl-C.
struct EchoOff {
    terminal: File,
    original: Termios,
}

impl EchoOff {
    fn new(terminal: File) -> io::Result<Self> {
        let original = tcgetattr(&terminal)?;
        let mut silent = original.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&terminal, OptionalActions::Flush, &silent)?;
        Ok(Self { terminal, original })
    }
}

impl Drop for EchoOff {
    fn drop(&mut self) {
        let _ = tcsetattr(&self.terminal, OptionalActions::Now, &self.original);
        let _ = writeln!(self.terminal);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tls_is_used_if_the_cluster_or_the_user_asks_for_it() {
        let none = TlsOptions::default();
        let own = TlsOptions { client_cert_file: Some("crt".into()), ..TlsOptions::default() };
        let optional = json!({ "clients": { "allowPlaintext": true, "clientCaSecret": "ca" } });
        let mutual = json!({ "clients": { "clientCaSecret": "ca" } });
        for (tls, given, expected) in [
            (&Value::Null, &none, Some(false)),
            (&json!({}), &none, Some(true)),
            (&optional, &none, Some(false)),
            (&optional, &own, Some(true)),
            (&mutual, &own, Some(true)),
            (&mutual, &none, None),
        ] {
            assert_eq!(uses_tls(&json!({ "tls": tls }), given).ok(), expected, "{tls} {given:?}");
        }
    }

    #[test]
    fn the_server_name_is_neither_internal_nor_a_wildcard() {
        let names = ["a.b.ringkv.internal", "*.example.org"].map(str::to_owned);
        assert_eq!(client_name(&names).as_deref(), Some("any.example.org"));
        assert_eq!(client_name(&names[..1]), None);
    }
}
