//! Shell. Gives an empty cluster the setting `json-documents` of the source of its keys, because an
//! application may have chosen how to store them by probing for the JSON commands (ADR 67).

use resp::redis::JSON_DOCUMENTS;
use resp::{Command, Value};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::progress::Progress;

impl Cluster {
    /// Whether the JSON commands are on. A release that does not know the setting has none.
    pub async fn has_documents(&self) -> Result<bool, Error> {
        let reply = self.call(0, Command::new(&["CONFIG", "GET", JSON_DOCUMENTS])).await?;
        let value = reply.as_slice().and_then(|pair| pair.get(1)?.as_bytes());
        Ok(value.is_some_and(|value| value[..] == *b"yes"))
    }

    /// Turns the JSON commands on or off like those of a source, unless the cluster has keys. Warns
    /// of a change, and if the source's applications may miss the commands.
    pub async fn adopt_documents(&self, wanted: bool, progress: &Progress) -> Result<(), Error> {
        if self.has_documents().await? == wanted {
            return Ok(());
        }
        let value = if wanted { "yes" } else { "no" };
        let set = [Command::new(&["CONFIG", "SET", JSON_DOCUMENTS, value])];
        let is_set = self.is_empty().await?
            && matches!(self.pipeline(0, &set).await?[..], [Value::Simple(_)]);
        match (wanted, is_set) {
            (true, true) => progress.warn(format!("set {JSON_DOCUMENTS} to yes, as in the source")),
            (false, true) => progress.warn(format!(
                "set {JSON_DOCUMENTS} to no, because the source shows no sign of JSON; if you need \
                 the JSON commands and do not use Dapr, run CONFIG SET {JSON_DOCUMENTS} yes"
            )),
            (true, false) => progress.warn(format!(
                "the source has the JSON commands, but {JSON_DOCUMENTS} stays off in this cluster; \
                 if applications use documents, run CONFIG SET {JSON_DOCUMENTS} yes, which needs \
                 cluster version 0.5 and breaks the state that Dapr has stored without it"
            )),
            (false, false) => {}
        }
        Ok(())
    }
}
