//! Pure. What an error of lsm-tree means to the store.

use crate::StoreError;

impl From<lsm_tree::Error> for StoreError {
    fn from(error: lsm_tree::Error) -> Self {
        match error {
            lsm_tree::Error::Io(error) => Self::Io(error),
            error => Self::Corrupt(describe(&error)),
        }
    }
}

/// What is wrong, in words.
pub(super) fn describe(error: &lsm_tree::Error) -> String {
    match error {
        lsm_tree::Error::Io(error) => error.to_string(),
        lsm_tree::Error::ChecksumMismatch { .. } => {
            "its content is not what was written".to_owned()
        }
        error => error.to_string(),
    }
}
