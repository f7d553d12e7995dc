//! Pure. Removes the names of keys from the status unless the user may see them.

use rebalance::Status;
use resp::Command;
use resp::commands::{KeyPermission, Rights};
use shard_api::KeyName;
use shard_api::health::{Health, Problem};

use super::access::{Need, check};

const HIDDEN_ERROR: &str = "the details need the right to read all keys";
const HIDDEN_REMEDY: &str = "Ask an admin, who can see the cause and the remedy.";

/// Whether the user could find this key over RESP, and may use it. A pattern cannot be matched
/// against a truncated name.
pub(super) fn is_visible(name: &KeyName, rights: &Rights) -> bool {
    Need::names(name.database).is_met_by(rights)
        && check(rights, name.database, &[Command::new(&[&b"TYPE"[..], &name.to_bytes()])]).is_ok()
        && (!name.truncated || rights.rules().has_all_keys(name.database, KeyPermission::Any))
}

/// Keeps only the user's own keys. Errors are hidden, because one about damage may name any key.
pub(super) fn filter_status(status: &mut Status, rights: &Rights) {
    if Need::AllKeys.is_met_by(rights) {
        return;
    }
    status.hot_keys.retain(|listed| is_visible(&listed.key.name, rights));
    status.large_keys.retain(|listed| is_visible(&listed.key.name, rights));
    for slot in &mut status.balance.oversized_slots {
        slot.example.take_if(|name| !is_visible(name, rights));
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

/// A user who may not read all keys sees the problems as `GET /health` words them. Only an admin
/// sees the names of other users.
pub(super) fn filter_problems(problems: &mut Vec<Problem>, rights: &Rights) {
    if !Need::AllKeys.is_met_by(rights) {
        *problems = Health::of(problems).problems;
    } else if !Need::Everything.is_met_by(rights) {
        for problem in problems.iter_mut().filter(|it| it.kind.names_user()) {
            HIDDEN_REMEDY.clone_into(&mut problem.remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use rebalance::{ListedKey, ShardStatus};
    use resp::commands::{Role, Rules};
    use ring::DatabaseSet;
    use shard_api::health::Kind;
    use shard_api::{HotKey, LargeKey};

    use super::*;

    fn shown_to(rights: &Rights) -> String {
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
        filter_status(&mut status, rights);
        filter_problems(&mut problems, rights);
        serde_json::to_string(&(status, problems)).unwrap()
    }

    #[test]
    fn a_user_sees_only_the_names_of_their_own_keys() {
        for (rights, expected) in [
            (Rights::of(Role::Read), [2, 5]),
            (Rights::confined(Role::Read, DatabaseSet::from_iter([1])), [2, 0]),
            (Rights::with_rules(Rules::parse("~m* +@all").unwrap()), [2, 0]),
            (Rights::with_rules(Rules::parse("~* +@all -select +select|1").unwrap()), [2, 0]),
            (Rights::with_rules(Rules::parse("~* +@all -select").unwrap()), [0, 0]),
            (Rights::with_rules(Rules::parse("~* +info +select +get").unwrap()), [0, 0]),
            (Rights::of(Role::Monitor), [0, 0]),
        ] {
            let shown = shown_to(&rights);
            assert_eq!(["mine", "theirs"].map(|name| shown.matches(name).count()), expected);
        }
    }
}
