//! Pure. Converts errors of lsm-tree into store errors.

use crate::StoreError;

impl From<lsm_tree::Error> for StoreError {
    fn from(error: lsm_tree::Error) -> Self {
        match error {
            lsm_tree::Error::Io(error) => Self::Io(error),
            error => Self::Corrupt(describe(&error)),
        }
    }
}

pub(super) fn describe(error: &lsm_tree::Error) -> String {
    match error {
        lsm_tree::Error::Io(error) => error.to_string(),
        lsm_tree::Error::ChecksumMismatch { .. } => "checksum mismatch".to_owned(),
        error => error.to_string(),
    }
}
