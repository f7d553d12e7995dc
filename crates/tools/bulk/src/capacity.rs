//! Shell. What a cluster can take, which a restore asks before it writes, and its colocation.

use http::Method;
use resp::{Command, Value};
use ring::DatabaseSet;

use crate::{Cluster, Error};

/// The limits that apply to bulk writes in one database. `None` stands for no known limit.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The size of the largest string or element, in bytes.
    pub max_value_bytes: Option<u64>,
    /// How much the database may still grow, in bytes.
    pub free_bytes: Option<u64>,
}

impl Cluster {
    /// Reads the limits of a database.
    pub async fn capacity(&self, database: u8) -> Result<Capacity, Error> {
        let info = self.call(database, Command::new(&["INFO", "memory"])).await?;
        let (Value::Bulk(Some(info)) | Value::Verbatim(_, info)) = info else {
            return Err(Error::invalid("INFO returned no text"));
        };
        let info = String::from_utf8_lossy(&info);
        let field = |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        Ok(Capacity {
            max_value_bytes: field("ringkv_fixed_max_value_bytes:"),
            free_bytes: field("ringkv_database_free_bytes:"),
        })
    }

    /// Asks a local cluster to colocate empty databases. Returns whether it has done so.
    pub async fn colocate(&self, databases: DatabaseSet) -> bool {
        let body = serde_json::json!({ "databases": databases }).to_string();
        self.send(Method::POST, "/colocate", body.into()).await.is_ok()
    }
}
