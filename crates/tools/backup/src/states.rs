//! Shell. Lists the states of a location among which `latest` chooses.

use crate::error::Error;
use crate::policy::Listed;
use crate::storage::Storage;
use crate::{archive, catalog};

/// All backups, and the newest point of each archive, in a location that is about to be written.
///
/// # Errors
/// The location could not be created or listed.
pub async fn existing_states(storage: &Storage) -> Result<Vec<Listed>, Error> {
    storage.prepare().await?;
    Ok([catalog::list(storage).await?, archive::newest_points(storage, u64::MAX).await?].concat())
}
