//! Shell. Reads and changes the settings of a cluster (ADR 72).

use std::collections::BTreeMap;

use resp::{Command, Value};
use ring::DatabaseSet;
use router_protocol::settings::{DOCUMENTS, LISTING, NOTIFICATIONS, STANDALONE, Target, Values};

use crate::load::Destination;
use crate::{Cluster, Error};

impl Cluster {
    /// Reads the cluster's settings.
    pub async fn settings(&self) -> Result<Values, Error> {
        let mut values = self.config_get(LISTING).await?;
        // A router of release 0.5.0 has no listing.
        if values.is_empty() {
            for setting in [&DOCUMENTS, &NOTIFICATIONS, &STANDALONE] {
                values.extend(self.config_get(setting.name).await?);
            }
        }
        Ok(Values(values))
    }

    async fn config_get(&self, name: &str) -> Result<BTreeMap<String, String>, Error> {
        let reply = self.call(0, Command::new(&["CONFIG", "GET", name])).await?;
        let text = |value: &Value| String::from_utf8(value.as_bytes()?.to_vec()).ok();
        let (pairs, _) = reply.as_slice().unwrap_or_default().as_chunks();
        Ok(pairs.iter().filter_map(|[name, value]| text(name).zip(text(value))).collect())
    }

    /// Changes a setting. Returns false if the cluster refuses that, as an older one may.
    pub async fn set_setting(&self, target: Target, value: i64) -> Result<bool, Error> {
        let text = (target.setting.format)(value);
        let set = Command::new(&["CONFIG", "SET", &target.to_string(), &text]);
        Ok(matches!(self.pipeline(0, &[set]).await?[..], [Value::Simple(_)]))
    }

    /// Reads how the cluster behaves, for a load that selects some databases. Those that are its
    /// `own` have no keys but the load's.
    pub async fn destination(
        &self,
        selected: DatabaseSet,
        own: DatabaseSet,
    ) -> Result<Destination, Error> {
        let changeable = own | self.empty_among(selected - own).await?;
        let values = self.settings().await?;
        // A cluster that waits for its restore cannot be asked, so this follows from the setting.
        let cluster = Destination { values, answering: DatabaseSet::EMPTY, changeable };
        Ok(Destination { answering: DatabaseSet::ALL - cluster.standalone(), ..cluster })
    }
}
