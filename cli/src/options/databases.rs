//! Pure. The options with which `ringkv restore` and `ringkv import` select databases.

use bulk::{DatabaseMap, DatabaseMapping};
use clap::Args;

use crate::failure::Failure;

/// The databases to copy.
#[derive(Debug, Args)]
pub(crate) struct DatabaseArgs {
    /// Copy only database SOURCE, into database TARGET if that is given; can be repeated
    #[arg(long, value_name = "SOURCE[:TARGET]", value_delimiter = ',')]
    db: Vec<DatabaseMapping>,
    /// Replace function libraries of the same names even with --db; all databases share them
    #[arg(long)]
    pub(crate) replace_libraries: bool,
}

impl DatabaseArgs {
    pub(crate) fn map(&self) -> Result<DatabaseMap, Failure> {
        DatabaseMap::new(self.db.iter().copied())
            .map_err(|error| Failure::usage(format!("--db: {error}")))
    }
}
