//! Shell. A Kubernetes client that is created on first use.

use hyper::Uri;
use kube::client::ClientBuilder;
use kube::{Client, Config, Error};
use tokio::sync::OnceCell;

use crate::api::TimeLimitLayer;

/// A client configured from the pod's service account or from `KUBECONFIG`. Creating it reads files
/// but sends no request. If creation fails, the next use tries again.
#[derive(Default)]
pub struct LazyClient {
    /// Overrides the inferred address of the API server.
    url: Option<Uri>,
    client: OnceCell<Client>,
}

impl LazyClient {
    /// Creates an unauthenticated client for the API server at `url`, for tests and tools.
    #[must_use]
    pub fn at(url: Uri) -> Self {
        Self { url: Some(url), client: OnceCell::new() }
    }

    /// Returns the client, which is tied to the Tokio runtime that first calls this method.
    ///
    /// # Errors
    /// Fails if there is neither a usable service account nor a usable kubeconfig.
    pub async fn get(&self) -> Result<&Client, Error> {
        let make = async || {
            let config = match &self.url {
                Some(url) => Config::new(url.clone()),
                None => Config::infer().await.map_err(Error::InferConfig)?,
            };
            Ok(ClientBuilder::try_from(config)?.with_layer(&TimeLimitLayer::default()).build())
        };
        self.client.get_or_try_init(make).await
    }
}
