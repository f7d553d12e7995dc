//! Pure. Removes the names of other databases' keys from what a confined user sees.

use rebalance::Status;
use resp::commands::{Rights, Role};
use shard_api::health::{Health, Problem};

const HIDDEN_ERROR: &str = "the details need a role for all databases";

/// Keeps only the user's own keys. Errors are hidden, because one about damage may name any key.
pub(super) fn filter_status(status: &mut Status, rights: Rights) {
    if !rights.is_confined() {
        return;
    }
    status.hot_keys.retain(|listed| rights.allows(listed.key.name.database));
    status.large_keys.retain(|listed| rights.allows(listed.key.name.database));
    for slot in &mut status.balance.oversized_slots {
        slot.example.take_if(|name| !rights.allows(name.database));
    }
    status.reasons.clear();
    let hide = |error: &mut String| *error = HIDDEN_ERROR.to_owned();
    for shard in &mut status.shards {
        shard.error.iter_mut().for_each(hide);
        shard.replication.iter_mut().flat_map(|it| it.errors.values_mut()).for_each(hide);
    }
    for rebalance in status.rebalance.iter_mut().chain(&mut status.last_rebalance) {
        rebalance.handoffs.iter_mut().filter_map(|it| it.error.as_mut()).for_each(hide);
    }
}

/// A confined user sees the problems as `GET /health` words them. Only an admin sees the names of
/// other users.
pub(super) fn filter_problems(problems: &mut Vec<Problem>, rights: Rights) {
    if rights.is_confined() {
        *problems = Health::of(problems).problems;
    } else if rights.role < Role::Admin {
        problems.iter_mut().filter(|it| it.kind.names_user()).for_each(|it| it.remedy.clear());
    }
}

#[cfg(test)]
mod tests {
    use rebalance::{ListedKey, ShardStatus};
    use ring::DatabaseSet;
    use shard_api::health::Kind;
    use shard_api::{HotKey, KeyName, LargeKey};

    use super::*;

    fn shown_to(databases: Option<DatabaseSet>) -> String {
        let mut status = Status::default();
        for name in [KeyName::new(1, b"mine"), KeyName::new(2, b"theirs")] {
            let key = HotKey { name: name.clone(), commands_per_second: 1, share: 1.0 };
            status.hot_keys.push(ListedKey { key, shard: "a".into() });
            let key = LargeKey { name, bytes: 1, collection: None };
            status.large_keys.push(ListedKey { key, shard: "a".into() });
        }
        status.reasons.push("theirs".into());
        status.shards.push(ShardStatus { error: Some("theirs".into()), ..ShardStatus::default() });
        let mut problems = vec![Problem::new(Kind::HotKey, "theirs", "")];
        let rights = Rights { role: Role::Read, databases };
        filter_status(&mut status, rights);
        filter_problems(&mut problems, rights);
        serde_json::to_string(&(status, problems)).unwrap()
    }

    #[test]
    fn a_confined_user_sees_only_the_names_of_their_own_keys() {
        for (databases, expected) in [(None, [2, 5]), (DatabaseSet::parse(b"1"), [2, 0])] {
            let shown = shown_to(databases);
            assert_eq!(["mine", "theirs"].map(|name| shown.matches(name).count()), expected);
        }
    }
}
