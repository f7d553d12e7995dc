//! Pure. Finds the Secrets of a cluster that this release cannot read.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use shard_api::{Secret, Tokens, Users};
use tls::{CA_FILE, CERTIFICATE_FILE, KEY_FILE};

use crate::build::jobs::{CA_CERTIFICATE, ENCRYPTION_KEY};
use crate::build::{PASSWORD, TOKEN, USERS};
use crate::security::{Data, check_text};
use crate::validate::ValidCluster;
use crate::verdict::{Format, SecretFile, UnreadableSecret};

/// The length of a backup key of raw bytes, which may be followed by a line break.
const RAW_KEY_BYTES: RangeInclusive<usize> = 32..=34;

impl Format {
    /// The error is a message for the user, which does not quote the contents.
    fn check(self, bytes: &[u8]) -> Result<(), String> {
        match self {
            Self::Token => Tokens::decode(bytes).map(drop).map_err(|error| error.to_string()),
            Self::Password => Secret::decode(bytes).map(drop).map_err(|error| error.to_string()),
            Self::Users => Users::parse(bytes).map(drop).map_err(|error| error.to_string()),
            Self::BackupKey if RAW_KEY_BYTES.contains(&bytes.len()) => Ok(()),
            Self::Pem | Self::BackupKey => check_text(bytes),
        }
    }
}

/// The files of a cluster whose contents a user may have written.
fn files(cluster: &ValidCluster) -> Vec<SecretFile> {
    let (spec, names) = (&cluster.spec, cluster.names());
    let mut files = Vec::new();
    let mut add = |secret: Option<&String>, key, format| {
        let file = secret.map(|secret| SecretFile { secret: secret.clone(), key, format });
        files.extend(file.filter(|file| !files.contains(file)));
    };
    add(Some(&names.internal_secret()), TOKEN, Format::Token);
    if let Some(auth) = &spec.auth {
        add(
            auth.existing_secret.as_ref().or(Some(&names.auth_secret())),
            PASSWORD,
            Format::Password,
        );
        add(auth.users_secret.as_ref(), USERS, Format::Users);
    }
    if let Some(tls) = &spec.tls {
        for key in [CERTIFICATE_FILE, KEY_FILE, CA_FILE] {
            add(tls.internal.secret_name.as_ref(), key, Format::Pem);
            add(tls.clients.secret_name.as_ref(), key, Format::Pem);
        }
        add(tls.clients.client_ca_secret.as_ref(), CA_FILE, Format::Pem);
    }
    for job in spec.backup.iter().map(|it| &it.job).chain(spec.restore.iter().map(|it| &it.job)) {
        add(job.encryption_key_secret.as_ref(), ENCRYPTION_KEY, Format::BackupKey);
        add(job.ca_secret.as_ref(), CA_CERTIFICATE, Format::Pem);
    }
    files
}

/// The names of the Secrets that the check needs.
pub(crate) fn names(cluster: &ValidCluster) -> impl Iterator<Item = String> {
    let copy = cluster.spec.auth.as_ref().map(|_| cluster.names().router_users_secret());
    files(cluster).into_iter().map(|file| file.secret).chain(copy)
}

/// Checks the Secrets that exist, which are given by name. A missing file is no worse for this
/// release than for an earlier one, except that the routers then keep their copy of the users.
pub(super) fn unreadable(
    cluster: &ValidCluster,
    secrets: &BTreeMap<String, Data>,
) -> Vec<UnreadableSecret> {
    let copy = secrets.get(&cluster.names().router_users_secret());
    let rejected = files(cluster).into_iter().filter_map(|file| {
        let copied = || copy.filter(|_| file.format == Format::Users)?.get(USERS);
        let bytes =
            secrets.get(&file.secret).and_then(|data| data.get(file.key)).or_else(copied)?;
        let why = file.format.check(bytes).err()?;
        Some(UnreadableSecret { file, why })
    });
    rejected.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::validate::tests::valid;

    /// The names of the Secrets that are rejected if one of them has these contents.
    fn rejected(secret: &str, key: &str, bytes: &[u8]) -> Vec<String> {
        let job = json!({ "location": "s3://a", "encryptionKeySecret": "key", "caSecret": "s3" });
        let clients = json!({ "secretName": "public", "clientCaSecret": "callers" });
        let cluster = valid(&json!({
            "auth": { "existingSecret": "login", "usersSecret": "users" },
            "tls": { "internal": { "secretName": "private" }, "clients": clients },
            "backup": job,
            "restore": job,
        }));
        assert!(names(&cluster).any(|name| name == secret), "{secret} is not read");
        let secrets = [(secret.to_owned(), [(key.to_owned(), bytes.to_vec())].into())].into();
        unreadable(&cluster, &secrets).into_iter().map(|it| it.file.secret).collect()
    }

    #[test]
    fn certificates_and_keys_must_be_utf8_or_utf16_with_a_mark() {
        let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        for (secret, key) in [
            ("private", "tls.crt"),
            ("private", "ca.crt"),
            ("public", "tls.key"),
            ("callers", "ca.crt"),
            ("key", "key"),
            ("s3", "ca.crt"),
        ] {
            assert_eq!(rejected(secret, key, "café".as_bytes()), [""; 0]);
            assert_eq!(rejected(secret, key, &utf16("\u{feff}café")), [""; 0]);
            assert_eq!(rejected(secret, key, &utf16("cafe")), [secret]);
            assert_eq!(rejected(secret, key, b"caf\xe9"), [secret]);
            assert_eq!(rejected(secret, "unused", b"caf\xe9"), [""; 0]);
        }
    }

    #[test]
    fn a_backup_key_may_be_raw_bytes() {
        for end in [&b""[..], b"\n", b"\r\n"] {
            assert_eq!(rejected("key", "key", &[&[0xff; 32], end].concat()), [""; 0]);
        }
        assert_eq!(rejected("key", "key", &[0xff; 35]), ["key"]);
    }

    #[test]
    fn credentials_and_users_are_parsed_as_the_pods_would() {
        for (secret, key) in [("demo-internal", "token"), ("login", "password")] {
            assert_eq!(rejected(secret, key, b"sesame\n"), [""; 0]);
            assert_eq!(rejected(secret, key, b"\x01\x02"), [secret]);
        }
        assert_eq!(rejected("users", "users", b"ann read sesame"), [""; 0]);
        // The routers keep their copy if the user's Secret is gone.
        for secret in ["users", "demo-router-users"] {
            assert_eq!(rejected(secret, "users", b"ann read sesame ~shop:*"), ["users"]);
        }
    }
}
