//! Shell. Reads the users of ACL SETUSER from a snapshot, and loads them into a cluster (ADR 27).

use std::collections::BTreeMap;

use bytes::Bytes;
use rdb::{Entry, Item};
use resp::redis::{MARKER_DATABASE, USERS_KEY};
use resp::{Command, Value};
use shard_api::{Account, MAX_PAGE_BYTES, UsersRecord};

use crate::cluster::{Failed, error_text};
use crate::{Cluster, Error, Progress, Snapshot};

/// A warning names at most this many users.
const MAX_NAMED_USERS: usize = 50;

/// Which users of a backup a cluster gets. None of its own is ever deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserPolicy {
    /// None. Those that it lacks or has differently are named.
    Report,
    /// All, unless it has ever had stored users, and so may have deleted these.
    Recover,
    /// Those that it lacks.
    Add,
    /// Also those that it has differently.
    Replace,
}

impl Cluster {
    /// Reads the encoded record of the users in a snapshot. It is empty if there has been none.
    pub async fn users_in(&self, snapshot: &Snapshot) -> Result<Bytes, Error> {
        let point = UsersRecord::point();
        let mut shards = snapshot.info().shards.iter();
        let owner = shards.find(|shard| shard.ranges.iter().any(|range| range.contains(point)));
        let owner = owner.ok_or_else(|| Error::invalid("a snapshot does not cover the ring"))?;
        let page = snapshot.page(&owner.name, point.into(), point.next(), MAX_PAGE_BYTES).await?;
        match page.items().next().transpose()? {
            Some(Item::Entry(Entry { value: rdb::Value::String(record), .. })) => Ok(record),
            _ => previous::users_now(self).await,
        }
    }

    /// Loads users of the backup `id`, in one step and for all routers. Names those that it loads,
    /// and the others with their remedy. Returns whether the cluster has all as they are given.
    pub async fn load_users(
        &self,
        users: &[(&str, &Account)],
        id: &str,
        policy: UserPolicy,
        progress: &Progress,
    ) -> Result<bool, Error> {
        if users.is_empty() {
            return Ok(true);
        }
        let (before, _) = self.users().await?;
        let listed = self.pipeline(0, &[Command::new(&["ACL", "USERS"])]).await?;
        let listed = listed.iter().filter_map(Value::as_slice).flatten();
        let listed = Vec::from_iter(listed.filter_map(Value::as_bytes));
        let command = format!("restore with --id {id} --only-users NAME");
        let (mut changes, mut left_out) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for &(name, account) in users.iter().filter(|it| before.users.get(it.0) != Some(it.1)) {
            let exists = before.users.get(name).is_some();
            let reason = match policy {
                _ if !exists && listed.iter().any(|it| *it == name.as_bytes()) => {
                    format!(
                        "the users file defines them; to get one, remove its line and {command}"
                    )
                }
                UserPolicy::Report | UserPolicy::Recover | UserPolicy::Add if exists => format!(
                    "the cluster has them with other passwords or rules; to replace one, {command} \
                     --overwrite"
                ),
                UserPolicy::Report => {
                    format!("only a whole restore loads users; to get one, {command}")
                }
                UserPolicy::Recover if before.revision > 0 => format!(
                    "the cluster has had stored users, and may have deleted these; to get one, \
                     {command}"
                ),
                UserPolicy::Recover if account.gives_anyone_access() => {
                    format!("they need no password; to get one, {command}")
                }
                UserPolicy::Recover | UserPolicy::Add | UserPolicy::Replace => {
                    changes.push((name, Some(account.clone())));
                    continue;
                }
            };
            left_out.entry(reason).or_default().push(name);
        }
        if !changes.is_empty()
            && let Some(refusal) = self.store_users(&before, &changes).await?
        {
            let reason =
                format!("the cluster replied \"{refusal}\"; once that is solved, {command}");
            left_out.insert(reason, changes.iter().map(|it| it.0).collect());
        }
        // An interrupted run may have loaded them without naming them.
        let is_present = |name: &&str| !left_out.values().any(|names| names.contains(name));
        let present = Vec::from_iter(users.iter().map(|it| it.0).filter(is_present));
        if policy != UserPolicy::Report && !present.is_empty() {
            progress.warn(format!(
                "the cluster has these stored users as in the backup: {}; if one has been deleted \
                 or changed since, do that again with ACL DELUSER or ACL SETUSER",
                list(&present)
            ));
        }
        for (reason, names) in &left_out {
            progress.warn(format!("did not restore the stored users {}: {reason}", list(names)));
        }
        Ok(left_out.is_empty())
    }

    /// Sets the users that nobody has changed since `before`. Returns any refusal.
    async fn store_users(
        &self,
        before: &UsersRecord,
        changes: &[(&str, Option<Account>)],
    ) -> Result<Option<String>, Error> {
        // Deleting nobody fails if the cluster may not have users, and updates all routers.
        let announce = || Command::new(&["ACL", "DELUSER", "(nobody, for a restore)"]);
        if let Some(refusal) = refusal(&self.pipeline(0, &[announce()]).await?) {
            return Ok(Some(refusal));
        }
        let mut retry = self.retry();
        loop {
            let (now, version) = self.users().await?;
            let due = changes.iter().filter(|it| now.users.get(it.0) == before.users.get(it.0));
            let now_micros = self.now_ms().await?.saturating_mul(1_000);
            let encoded = match now.encode_with(&Vec::from_iter(due.cloned()), now_micros) {
                Ok(encoded) => encoded,
                Err(refusal) => return Ok(Some(refusal)),
            };
            let put = UsersRecord::put(&encoded, version);
            let replies = self.pipeline(MARKER_DATABASE, &[put]).await?;
            match replies.first().and_then(Value::as_slice) {
                Some([Value::Integer(1), ..]) => {
                    return self.call(0, announce()).await.map(|_| None);
                }
                _ if let Some(refusal) = refusal(&replies) => return Ok(Some(refusal)),
                _ => retry.wait(Failed::Transient("others keep changing the users".into())).await?,
            }
        }
    }

    async fn users(&self) -> Result<(UsersRecord, Option<i64>), Error> {
        let reply = self.call(MARKER_DATABASE, Command::new(&["RINGKV.GET", USERS_KEY])).await?;
        let record = UsersRecord::default().decode_reply(&reply);
        record.ok_or_else(|| Error::invalid("the cluster's stored users are unreadable"))
    }
}

fn refusal(replies: &[Value]) -> Option<String> {
    replies.iter().find_map(error_text).map(|text| String::from_utf8_lossy(text).into_owned())
}

fn list(names: &[&str]) -> String {
    match names.split_at_checked(MAX_NAMED_USERS) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

mod previous {
    use super::{Bytes, Cluster, Command, Error, MARKER_DATABASE, USERS_KEY};

    /// A shard of release 0.6.0 leaves the users out of a snapshot, so they are read just after.
    pub(super) async fn users_now(cluster: &Cluster) -> Result<Bytes, Error> {
        let reply = cluster.call(MARKER_DATABASE, Command::new(&["GET", USERS_KEY])).await?;
        Ok(reply.as_bytes().cloned().unwrap_or_default())
    }
}
