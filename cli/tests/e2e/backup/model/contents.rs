//! Writes and reads a cluster's keys and stored users in the terms of the model.

use anyhow::{Context as _, ensure};
use e2e::cluster::LocalCluster;
use e2e::resp::{Client, Reply};

use super::history::{Data, Item, RENAMED, USERS};

/// Replaces or deletes a key or a user.
pub(super) async fn write(
    client: &mut Client,
    (database, name): &(u8, String),
    item: Option<&Item>,
) -> anyhow::Result<()> {
    let mut commands = match *database {
        USERS => vec![format!("ACL DELUSER {name}")],
        _ => vec![format!("SELECT {database}"), format!("DEL {name}")],
    };
    commands.extend(item.into_iter().flat_map(|item| item.commands(name)));
    for command in commands {
        let reply = client.words(&command).await?;
        ensure!(!reply.starts_with('-'), "{command:.99}: {reply}");
    }
    Ok(())
}

/// Reads the stored users, and the keys of these databases.
pub(super) async fn read(cluster: &LocalCluster, databases: &[u8]) -> anyhow::Result<Data> {
    let (mut client, mut data) = (cluster.client().await?, Data::new());
    for &database in databases {
        client.require(&format!("SELECT {database}"), "OK").await?;
        let keys = client.call(&[b"KEYS", b"*"]).await?;
        ensure!(!keys.text().starts_with('-'), "database {database}: {}", keys.text());
        for key in keys.items().iter().map(Reply::text) {
            if key.starts_with(RENAMED) {
                let list = client.call(&[b"LRANGE", key.as_bytes(), b"0", b"-1"]).await?;
                let list = Item::List(list.items().iter().map(Reply::text).collect());
                let other = data.insert((database, RENAMED.to_owned()), list);
                ensure!(other.is_none(), "{key} also has its other name");
            } else {
                let item = read_string(&mut client, &key).await?;
                data.insert((database, key), item);
            }
        }
    }
    for line in client.call(&[b"ACL", b"LIST"]).await?.items().iter().map(Reply::text) {
        let mut words = line.split(' ').skip(1);
        let name = words.next().with_context(|| line.clone())?;
        let rules = words.filter(|it| ["on", "off"].contains(it) || it.starts_with(['#', '~']));
        if name != "default" {
            data.insert((USERS, name.to_owned()), Item::User(Vec::from_iter(rules).join(" ")));
        }
    }
    Ok(data)
}

async fn read_string(client: &mut Client, key: &str) -> anyhow::Result<Item> {
    let reply = client.call(&[b"GET", key.as_bytes()]).await?;
    let bytes = reply.bytes().with_context(|| format!("{key}: {}", reply.text()))?;
    if bytes.first() != Some(&0) {
        return Ok(Item::Text(reply.text()));
    }
    let n_stored: usize = client.words(&format!("MEMORY USAGE {key}")).await?.parse()?;
    ensure!(n_stored < bytes.len() / 4, "{key} takes {n_stored} of {} bytes", bytes.len());
    ensure!(bytes.last() != Some(&0), "{key} has grown");
    let set = bytes.iter().enumerate().filter(|(_, byte)| **byte != 0);
    let bits = set.flat_map(|(index, byte)| {
        (0..8).filter(move |bit| byte & (0x80 >> bit) != 0).map(move |bit| 8 * index + bit)
    });
    Ok(Item::Sparse(bits.collect()))
}

pub(super) fn require_equal(found: &Data, expected: &Data) -> anyhow::Result<()> {
    let keys = found.keys().chain(expected.keys());
    let differing = Vec::from_iter(keys.filter(|key| found.get(key) != expected.get(key)));
    ensure!(differing.is_empty(), "these keys or users differ from the model: {differing:?}");
    Ok(())
}
