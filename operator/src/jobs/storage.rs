//! Pure. Notices changes of the settings on which reading a backup depends.
//!
//! Each change starts a new revision, with which the backup Jobs and the archiver are tagged. A
//! change back does too, because the newest backup in the location may have the key in between.

use crd::{JobSettings, KvClusterStatus, StorageStatus};
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use crate::build::jobs::{ENCRYPTION_KEY, StorageVersion};

/// Parts of the names of the variables that select a service, in which a location is looked up.
const SERVICE_VARIABLES: [&str; 3] = ["_ENDPOINT", "_BASE_URL", "_ACCOUNT_NAME"];

/// The Secrets that the settings of a Job name.
#[derive(Clone, Default)]
pub(crate) struct JobSecrets {
    pub(crate) credentials: Option<Secret>,
    pub(crate) encryption_key: Option<Secret>,
    pub(crate) ca: Option<Secret>,
}

/// The current storage settings of `spec.backup`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Storage {
    /// Leaves out passwords and tokens. Some are rotated hourly, and lead to the same backups.
    hash: String,
    /// Covers all contents of the Secrets, salted with their UIDs.
    secrets_hash: String,
}

impl Storage {
    /// `claim_uid` is the UID of `volumeClaim`, if that exists.
    pub(crate) fn of(job: &JobSettings, secrets: &JobSecrets, claim_uid: Option<&str>) -> Self {
        let JobSecrets { credentials, encryption_key, ca } = secrets;
        let variables = credentials.iter().flat_map(|secret| secret.data.iter().flatten());
        let service =
            variables.filter(|it| SERVICE_VARIABLES.iter().any(|part| it.0.contains(part)));
        let key = encryption_key.as_ref().and_then(|it| it.data.as_ref()?.get(ENCRYPTION_KEY));
        let settings = json!([
            job.location.trim_end_matches('/'),
            [&job.volume_claim, &job.credentials_secret, &job.service_account_name, &job.ca_secret],
            claim_uid,
            Vec::from_iter(service),
            key,
        ]);
        let all = [credentials, encryption_key, ca].into_iter().flatten();
        let contents = all.map(|it| json!([it.metadata.uid, it.data])).collect();
        Self { hash: hash(&settings), secrets_hash: hash(&contents) }
    }

    /// The record that follows the one in `stored`. It depends on nothing else, so an operator that
    /// restarts before it has stored the record still recognizes the Job that it has created.
    pub(crate) fn record(&self, stored: &KvClusterStatus) -> StorageStatus {
        match stored.backup.as_ref().and_then(|it| it.storage.as_ref()) {
            Some(known) if known.hash == self.hash => known.clone(),
            known => StorageStatus {
                hash: self.hash.clone(),
                revision: known.map_or(1, |it| it.revision.saturating_add(1)),
                backup_time: None,
            },
        }
    }

    /// The annotations for the objects that use these settings.
    pub(crate) fn version(&self, stored: &KvClusterStatus) -> StorageVersion {
        StorageVersion { tag: tag(&self.record(stored)), secrets_hash: self.secrets_hash.clone() }
    }
}

/// The tag of the Jobs and pods of this revision.
pub(crate) fn tag(record: &StorageStatus) -> String {
    format!("{}-{}", record.revision, record.hash)
}

fn hash(value: &Value) -> String {
    format!("{:032x}", ring::Point::of(value.to_string().as_bytes()).0)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use super::*;
    use crate::tests::merge;

    /// The storage after this merge patch of the settings, the Secrets and the claim.
    fn storage(change: &Value) -> Storage {
        let mut all = json!({
            "location": "s3://a/b", "credentialsSecret": "s3", "encryptionKeySecret": "key",
            "credentials": { "AWS_ENDPOINT_URL": "a", "AWS_SECRET_ACCESS_KEY": "a" },
            "encryption": { "key": "a" },
        });
        merge(&mut all, change.clone());
        let secret = |name: &str| {
            let entries = all[name].as_object()?.iter();
            let data = entries.map(|(key, it)| (key.clone(), ByteString(it.to_string().into())));
            Some(Secret { data: Some(data.collect()), ..Secret::default() })
        };
        let secrets = JobSecrets {
            credentials: secret("credentials"),
            encryption_key: secret("encryption"),
            ca: None,
        };
        Storage::of(&serde_json::from_value(all.clone()).unwrap(), &secrets, all["uid"].as_str())
    }

    #[test]
    fn the_hash_covers_what_leads_to_a_backup_and_decrypts_it() {
        let original = storage(&json!({}));
        for (change, is_covered) in [
            (json!({ "location": "s3://a/c" }), true),
            (json!({ "volumeClaim": "saved" }), true),
            (json!({ "uid": "of a recreated claim" }), true),
            (json!({ "encryption": { "key": "b" } }), true),
            (json!({ "encryption": null, "encryptionKeySecret": null }), true),
            (json!({ "credentialsSecret": "other" }), true),
            (json!({ "serviceAccountName": "other" }), true),
            (json!({ "caSecret": "other" }), true),
            (json!({ "credentials": { "AWS_ENDPOINT_URL": "b" } }), true),
            (json!({ "credentials": { "AZURE_STORAGE_ACCOUNT_NAME": "b" } }), true),
            (json!({ "credentials": { "GOOGLE_BASE_URL": "b" } }), true),
            (json!({ "location": "s3://a/b/" }), false),
            (json!({ "encryptionKeySecret": "renamed" }), false),
            (json!({ "encryption": { "old-key": "b" } }), false),
            (json!({ "credentials": { "AWS_SECRET_ACCESS_KEY": "b" } }), false),
            (json!({ "deadlineSeconds": 60, "labels": { "a": "b" } }), false),
        ] {
            assert_eq!(storage(&change).hash != original.hash, is_covered, "{change}");
        }
        let rotated = storage(&json!({ "credentials": { "AWS_SECRET_ACCESS_KEY": "b" } }));
        assert_ne!(rotated.secrets_hash, original.secrets_hash);
    }
}
