//! A client that writes continuously during handoffs and faults, and checks what it reads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::tests::client::{Client, text_of};

/// The possible values of each key. There are several after a write with an unknown outcome.
pub(super) type PossibleValues = BTreeMap<String, Vec<Option<String>>>;

/// Overwrites, deletes and reads back its own keys until `stop` is set.
pub(super) fn write(name: &str, mut client: Client, stop: &AtomicBool) -> PossibleValues {
    let mut known = PossibleValues::new();
    for n in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (key, value) = (format!("{name}-{}", n % 61), n.to_string());
        let value = (n % 5 != 4).then_some(value);
        let written = match &value {
            Some(value) => client.try_execute(&["SET", &key, value]),
            None => client.try_execute(&["DEL", &key]),
        };
        let may_hold = known.entry(key.clone()).or_insert_with(|| vec![None]);
        match written {
            Ok(Some(_)) => *may_hold = vec![value],
            Ok(None) => {}
            Err(_) => may_hold.push(value),
        }
        if let Ok(Some(reply)) = client.try_execute(&["GET", &key]) {
            check(&key, may_hold, &text_of(&reply));
        }
    }
    known
}

/// Checks every key and returns the number of live ones.
pub(super) fn check_all(client: &mut Client, known: &PossibleValues) -> u64 {
    let mut n_live = 0;
    for (key, may_hold) in known {
        let found = client.get(key);
        check(key, may_hold, &found);
        n_live += u64::from(found.is_some());
    }
    n_live
}

fn check(key: &str, may_hold: &[Option<String>], found: &Option<String>) {
    assert!(may_hold.contains(found), "{key} is {found:?}, should be one of {may_hold:?}");
}
