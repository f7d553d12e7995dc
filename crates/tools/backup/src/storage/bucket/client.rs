//! Shell. Configures the clients of `object_store` from environment variables.
//!
//! Without explicit credentials, each client falls back to a metadata service at a link-local
//! address. No such client is built unless the user has asked for ambient credentials.

use std::str::FromStr;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key};
use object_store::azure::{AzureConfigKey as AzureKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as GoogleKey};
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};
use reqwest::Url;

use crate::location::Provider;
use crate::storage::StorageOptions;

/// Includes the transfer of a chunk. `AWS_TIMEOUT` and its equivalents override it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The client retries only briefly. Waiting for an outage to end is up to its caller.
const MAX_RETRIES: usize = 3;
const MAX_RETRY_TIME: Duration = Duration::from_secs(10);

type Built = Result<Box<dyn ObjectStore>, String>;

/// Builds a client, without sending any request. An error is a message for the user.
pub(super) fn build(provider: Provider, bucket: &str, options: &StorageOptions) -> Built {
    // This fails only if a provider is already installed.
    #[expect(deprecated, reason = "it is the provider of the tls crate")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    match provider {
        Provider::S3 => s3(bucket, options),
        Provider::Google => google(bucket, options),
        Provider::Azure => azure(bucket, options),
    }
}

fn s3(bucket: &str, options: &StorageOptions) -> Built {
    let mut builder = AmazonS3Builder::new().with_client_options(client_options(options)?);
    for (key, value) in settings(options, "AWS_")? {
        builder = builder.with_config(key, value);
    }
    let has = |key| builder.get_config_value(&key).is_some();
    let is_explicit = has(S3Key::AccessKeyId) && has(S3Key::SecretAccessKey);
    require_credentials(options, is_explicit, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")?;
    // Several S3-compatible services reject the checksum of a bulk deletion.
    let builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true);
    boxed(builder.with_retry(retries()).build())
}

fn google(bucket: &str, options: &StorageOptions) -> Built {
    let mut builder =
        GoogleCloudStorageBuilder::new().with_client_options(client_options(options)?);
    for (key, value) in settings(options, "GOOGLE_")? {
        builder = builder.with_config(key, value);
    }
    let has = |key| builder.get_config_value(&key).is_some();
    let is_explicit = has(GoogleKey::ServiceAccount)
        || has(GoogleKey::ServiceAccountKey)
        || has(GoogleKey::ApplicationCredentials)
        || has(GoogleKey::BearerToken);
    let variables = "GOOGLE_SERVICE_ACCOUNT_KEY or GOOGLE_APPLICATION_CREDENTIALS";
    require_credentials(options, is_explicit, variables)?;
    // Files are deleted one at a time, and a batch would need Google's JSON API as well.
    let builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true);
    // The parser's error may quote the key.
    boxed(builder.with_retry(retries()).build())
        .map_err(|_| format!("invalid storage settings; check the JSON key in {variables}"))
}

fn azure(container: &str, options: &StorageOptions) -> Built {
    let mut builder = MicrosoftAzureBuilder::new().with_client_options(client_options(options)?);
    for (key, value) in settings(options, "AZURE_")? {
        builder = builder.with_config(key, value);
    }
    if let Some(endpoint) = options.environment.0.get("IDENTITY_ENDPOINT") {
        builder = builder.with_msi_endpoint(endpoint);
    }
    let has = |key| builder.get_config_value(&key).is_some();
    let has_secret = has(AzureKey::AccessKey)
        || has(AzureKey::SasKey)
        || has(AzureKey::Token)
        || (has(AzureKey::ClientId) && has(AzureKey::ClientSecret) && has(AzureKey::AuthorityId));
    // These credential types take precedence over any secret.
    let selected = builder.get_config_value(&AzureKey::CredentialType);
    let is_ambient = matches!(selected.as_deref(), Some("managed_identity" | "azure_cli"));
    let variables = "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY";
    require_credentials(options, has_secret && !is_ambient, variables)?;
    boxed(builder.with_container_name(container).with_retry(retries()).build())
}

fn require_credentials(
    options: &StorageOptions,
    is_explicit: bool,
    variables: &str,
) -> Result<(), String> {
    if is_explicit || options.ambient_credentials {
        return Ok(());
    }
    Err(format!(
        "no credentials for the storage; set {variables}, or pass --ambient-credentials to use \
         the identity of this machine or pod"
    ))
}

fn boxed(store: object_store::Result<impl ObjectStore>) -> Built {
    match store {
        Ok(store) => Ok(Box::new(store)),
        Err(error) => Err(format!("invalid storage settings: {error}; check the environment")),
    }
}

fn retries() -> RetryConfig {
    RetryConfig {
        max_retries: MAX_RETRIES,
        retry_timeout: MAX_RETRY_TIME,
        ..RetryConfig::default()
    }
}

/// Trusts the compiled-in root certificates besides the system's, because the image has none.
fn client_options(options: &StorageOptions) -> Result<ClientOptions, String> {
    let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    let mut roots: Vec<_> = roots.filter_map(|root| Certificate::from_der(root).ok()).collect();
    if let Some(pem) = &options.ca_certificates {
        let pem = shell::text::decode(pem).map_err(|it| format!("--storage-ca-file: {it}"))?;
        let own = Certificate::from_pem_bundle(pem.as_bytes());
        let own = own.ok().filter(|certificates| !certificates.is_empty());
        roots.extend(own.ok_or("--storage-ca-file must contain certificates in PEM format")?);
    }
    let client = ClientOptions::new().with_timeout(REQUEST_TIMEOUT);
    Ok(roots.into_iter().fold(client, ClientOptions::with_root_certificate))
}

/// Returns the settings in the variables that start with `prefix`. Values are trimmed, because a
/// Secret that was created from a file often ends with a line break.
fn settings<'a, K: FromStr>(
    options: &'a StorageOptions,
    prefix: &str,
) -> Result<Vec<(K, &'a str)>, String> {
    let mut settings = Vec::new();
    for (name, value) in options.environment.0.iter().filter(|(name, _)| name.starts_with(prefix)) {
        let value = value.trim_start_matches(shell::text::BOM).trim();
        if let (Ok(key), false) = (name.to_ascii_lowercase().parse(), value.is_empty()) {
            check_setting(name, value).map_err(|expected| format!("{name} must be {expected}"))?;
            settings.push((key, value));
        }
    }
    Ok(settings)
}

/// Rejects values that cannot be part of a URL or a header, because `object_store` panics on them.
fn check_setting(name: &str, value: &str) -> Result<(), &'static str> {
    let is_endpoint = |url: Url| {
        matches!(url.scheme(), "http" | "https") && !value.contains(['@', '?', '#', ' '])
    };
    let is_url = name.contains("_ENDPOINT") || name.ends_with("_BASE_URL");
    if is_url && !name.contains("_USE_") && !Url::parse(value).is_ok_and(is_endpoint) {
        return Err("a URL such as https://storage.example.com, without credentials");
    }
    if (name.ends_with("_REGION") || name.ends_with("_ACCOUNT_NAME")) && !ring::is_valid_name(value)
    {
        return Err("a name of letters, digits and dashes");
    }
    let is_document = name.ends_with("_SERVICE_ACCOUNT_KEY") || name.ends_with("_CERTIFICATE");
    if !is_document && value.contains(char::is_control) {
        return Err("a single line");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Environment;

    const S3_KEY: &str = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=hunter2\n";
    const AZURE_KEY: &str = "AZURE_STORAGE_ACCOUNT_NAME=a AZURE_STORAGE_ACCOUNT_KEY=aGk=";

    /// Building a client sends no request, so these tests contact nothing, whatever their outcome.
    fn try_build(provider: Provider, variables: &str) -> Result<(), String> {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let environment =
            Environment(pairs.map(|(name, value)| (name.into(), value.into())).collect());
        build(provider, "bucket", &StorageOptions { environment, ..Default::default() }).map(drop)
    }

    #[test]
    fn a_client_needs_explicit_credentials() {
        for (provider, variables) in [
            (Provider::S3, ""),
            (Provider::S3, "AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY="),
            (Provider::S3, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/credentials"),
            (Provider::Google, S3_KEY),
            (Provider::Azure, "AZURE_STORAGE_ACCOUNT_NAME=a AZURE_CLIENT_ID=id"),
            (Provider::Azure, &format!("{AZURE_KEY} AZURE_CREDENTIAL_TYPE=managed_identity")),
        ] {
            let error = try_build(provider, variables).unwrap_err();
            assert!(error.contains("--ambient-credentials"), "{variables}: {error}");
        }
        assert_eq!(try_build(Provider::S3, S3_KEY), Ok(()));
        assert_eq!(try_build(Provider::Google, "GOOGLE_BEARER_TOKEN=token"), Ok(()));
        assert_eq!(try_build(Provider::Azure, AZURE_KEY), Ok(()));
    }

    #[test]
    fn an_invalid_setting_is_named_but_not_shown() {
        for (provider, name, value) in [
            (Provider::S3, "AWS_ENDPOINT_URL", "localhost:9000"),
            (Provider::S3, "AWS_ENDPOINT_URL", "https://id:hunter2@localhost"),
            (Provider::S3, "AWS_REGION", "eu/west"),
            (Provider::S3, "AWS_SESSION_TOKEN", "hunter2\nhunter2"),
            (Provider::Google, "GOOGLE_SERVICE_ACCOUNT_KEY", "\"hunter2\""),
        ] {
            let error = try_build(provider, &format!("{S3_KEY} {name}={value}")).unwrap_err();
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
    }
}
