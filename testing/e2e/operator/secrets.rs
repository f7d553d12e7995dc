//! Shell. Reads the Secrets of the cluster under test.

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::api::{Api, namespaced_path, text};

/// Reads these keys of a Secret.
pub(crate) async fn secret<const N: usize>(
    api: &Api,
    namespace: &str,
    name: &str,
    keys: [&str; N],
) -> anyhow::Result<[String; N]> {
    let secret = api.get(&namespaced_path(namespace, "secrets", name)).await?;
    let mut values = keys.map(|key| text(&secret["data"][key]));
    for value in &mut values {
        ensure!(!value.is_empty(), "Secret {name} lacks one of the keys {keys:?}");
        *value = String::from_utf8(BASE64.decode(value.as_bytes())?)?;
    }
    Ok(values)
}
