//! Shell. Writes every kind of stored data in rounds, and checks that all rounds are still there.

use anyhow::ensure;

use super::{
    Contents, DISTANT_EXPIRY_MS, collections, read_databases, require_equal, sample, write,
};
use crate::resp::Client;

/// The databases that are compared. Other workloads may use the rest meanwhile.
const DATABASES: [u32; 2] = [8, 9];
/// Enough elements for a collection to have pages.
const ELEMENTS: usize = 1_000;

/// What has been written to a cluster.
#[derive(Default)]
pub struct Written {
    rounds: Vec<&'static str>,
    contents: Contents,
}

impl Written {
    /// Verifies the earlier rounds, and writes another. `round` must be a single word.
    ///
    /// # Errors
    /// Fails if a command fails, or earlier data has changed.
    pub async fn add(&mut self, address: &str, round: &'static str) -> anyhow::Result<()> {
        self.verify(address).await?;
        let mut client = Client::connect(address).await?;
        let records = sample().into_values().enumerate();
        let records = records.map(|(n, record)| ((8, format!("{round}:{n}").into()), record));
        write(&mut client, &records.collect()).await?;
        client.require("SELECT 8", "OK").await?;
        collections::add(&mut client, round, ELEMENTS).await?;
        for (command, reply) in [
            (format!("HPEXPIREAT {round}:hash {DISTANT_EXPIRY_MS} FIELDS 1 field-7"), "[1]"),
            (format!("PFADD {round}:visitors a b c"), "1"),
            (format!("GEOADD {round}:places 13.4 52.5 berlin"), "1"),
            (format!("SETBIT {round}:bits 100000 1"), "0"),
            (format!("SETRANGE {round}:paged 30000 {}", "x".repeat(10_000)), "40000"),
            (format!("RENAME {round}:1 {round}:renamed"), "OK"),
            (format!("DEL {round}:2"), "1"),
        ] {
            client.require(&command, reply).await?;
        }
        let library = format!(
            "#!lua name={round}\nredis.register_function('{round}', function() return 7 end)"
        );
        let loaded = client.call(&[b"FUNCTION", b"LOAD", library.as_bytes()]).await?;
        ensure!(loaded.text() == round, "{loaded:?}");
        self.rounds.push(round);
        self.read(address).await
    }

    /// Takes the present contents of databases 8 and 9 as the expected ones.
    ///
    /// # Errors
    /// Fails if a command fails.
    pub async fn read(&mut self, address: &str) -> anyhow::Result<()> {
        self.contents = read_databases(&mut Client::connect(address).await?, DATABASES).await?;
        Ok(())
    }

    /// Compares the cluster at this RESP address with what was written.
    ///
    /// # Errors
    /// Fails if anything differs.
    pub async fn verify(&self, address: &str) -> anyhow::Result<()> {
        let mut client = Client::connect(address).await?;
        require_equal(&read_databases(&mut client, DATABASES).await?, &self.contents)?;
        client.require("SELECT 8", "OK").await?;
        let expiry = format!("[{DISTANT_EXPIRY_MS}]");
        for round in &self.rounds {
            client.require(&format!("HPEXPIRETIME {round}:hash FIELDS 1 field-7"), &expiry).await?;
            client.require(&format!("FCALL {round} 0"), "7").await?;
        }
        Ok(())
    }
}
