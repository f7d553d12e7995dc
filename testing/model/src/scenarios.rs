//! Pure. The scenarios. Each is small enough to search exhaustively, and together they cover every
//! kind of fault.

use ring::Point;

use crate::scenario::{Limits, Operation, Scenario, ranges};

const FIRST: Point = Point(3);
const SECOND: Point = Point(6);

/// The scenarios that run by default.
pub(crate) fn small() -> Vec<Scenario> {
    vec![
        stream(),
        overtaken(),
        breaks(),
        freeze(),
        there_and_back(),
        anywhere(),
        histories(),
        growth(),
        exchange(),
        balance_undone(),
        loss(),
        late_receive(),
    ]
}

/// The additional scenarios for `--large`, mostly the same ones with higher limits.
pub(crate) fn large() -> Vec<Scenario> {
    let more = |name, scenario: Scenario, limits| Scenario { name, limits, ..scenario };
    vec![
        more("stream-large", stream(), Limits { kills: 1, breaks: 1, ..stream().limits }),
        more(
            "freeze-large",
            Scenario { n_clients: 2, ..freeze() },
            Limits { kills: 1, ..freeze().limits },
        ),
        more(
            "there-and-back-large",
            Scenario { n_operations: 2, ..there_and_back() },
            Limits { breaks: 1, ..there_and_back().limits },
        ),
        more(
            "anywhere-large",
            anywhere(),
            Limits { handoffs: 3, cancels: 1, kills: 1, ..anywhere().limits },
        ),
        Scenario { name: "histories-large", n_operations: 2, ..histories() },
        leaving(),
        more("growth-large", growth(), Limits { rounds: 6, ..growth().limits }),
        change_after_loss(),
        more("leaving-large", leaving(), Limits { rounds: 6, ..leaving().limits }),
    ]
}

/// Two shards, and one handoff of a range with a single key while a client writes to it.
fn pair(name: &'static str, description: &'static str) -> Scenario {
    Scenario {
        n_shards: 2,
        owned: vec![(ranges(0, 9), 0)],
        keys: vec![FIRST],
        n_clients: 1,
        n_operations: 1,
        script: vec![(0, 1, ranges(0, 9))],
        limits: Limits { handoffs: 1, ..Limits::default() },
        ..Scenario::empty(name, description)
    }
}

fn stream() -> Scenario {
    Scenario {
        keys: vec![FIRST, SECOND],
        chunk: 1,
        n_clients: 2,
        limits: Limits { handoffs: 1, power_losses: 1, ..Limits::default() },
        ..pair("stream", "a record-by-record handoff under writes, with a power loss")
    }
}

fn overtaken() -> Scenario {
    Scenario {
        reads_ahead: true,
        n_operations: 2,
        limits: Limits { handoffs: 1, breaks: 1, ..Limits::default() },
        ..pair("overtaken", "captured writes overtake records that the scan has already read")
    }
}

fn breaks() -> Scenario {
    Scenario {
        keys: vec![FIRST, SECOND],
        chunk: 1,
        stale: 1,
        limits: Limits { handoffs: 1, breaks: 1, kills: 1, ..Limits::default() },
        ..pair("breaks", "broken connections and late frames")
    }
}

fn freeze() -> Scenario {
    Scenario {
        stale: 1,
        freeze_lags: true,
        limits: Limits {
            handoffs: 1,
            breaks: 1,
            power_losses: 1,
            pauses: 1,
            cancels: 1,
            ..Limits::default()
        },
        ..pair("freeze", "a delayed freeze, a freeze timeout and a cancellation")
    }
}

fn there_and_back() -> Scenario {
    Scenario {
        script: vec![(0, 1, ranges(0, 9)), (1, 0, ranges(0, 9))],
        limits: Limits { handoffs: 2, power_losses: 1, ..Limits::default() },
        stale: 1,
        ..pair("there-and-back", "a range returns to its former owner without reviving old records")
    }
}

fn anywhere() -> Scenario {
    Scenario {
        n_shards: 3,
        owned: vec![(ranges(0, 4), 0), (ranges(5, 9), 1)],
        movable: vec![ranges(0, 4), ranges(5, 9)],
        script: Vec::new(),
        operations: vec![Operation::Write],
        limits: Limits { handoffs: 2, ..Limits::default() },
        ..pair(
            "anywhere",
            "arbitrary handoffs of two ranges among three shards, with late requests",
        )
    }
}

fn histories() -> Scenario {
    Scenario {
        checks_histories: true,
        operations: vec![Operation::Read, Operation::Write, Operation::Remove],
        n_clients: 2,
        limits: Limits { handoffs: 1, power_losses: 1, ..Limits::default() },
        ..pair("histories", "the histories of two clients are checked for linearizability")
    }
}

/// Two shards that own the whole ring, with handoffs planned by a coordinator.
fn planned(name: &'static str, description: &'static str) -> Scenario {
    let (low, high) = (ranges(0, 9), ranges(10, u128::MAX));
    Scenario {
        n_shards: 2,
        owned: vec![(low.clone(), 0), (high.clone(), 1)],
        preferred: vec![(low, vec![0, 1]), (high, vec![1, 0])],
        ..Scenario::empty(name, description)
    }
}

fn growth() -> Scenario {
    Scenario {
        n_shards: 3,
        preferred: vec![(ranges(0, 9), vec![2, 0, 1]), (ranges(10, u128::MAX), vec![1, 0, 2])],
        keys: vec![FIRST],
        memberships: vec![vec![0, 1], vec![0, 1, 2], vec![0, 1]],
        limits: Limits { rounds: 3, takeovers: 1, ..Limits::default() },
        ..planned("growth", "a shard joins and is removed again before the rebalance ends")
    }
}

fn exchange() -> Scenario {
    Scenario {
        balanced: vec![(ranges(0, 9), vec![1]), (ranges(10, u128::MAX), vec![0])],
        keys: vec![FIRST],
        memberships: vec![vec![0, 1]; 2],
        limits: Limits { rounds: 2, ..Limits::default() },
        ..planned("exchange", "a balance in which both shards give and receive at once")
    }
}

fn balance_undone() -> Scenario {
    Scenario {
        balanced: vec![(ranges(0, u128::MAX), vec![1])],
        keys: vec![FIRST],
        n_clients: 1,
        n_operations: 1,
        operations: vec![Operation::Write],
        memberships: vec![vec![0, 1]; 3],
        limits: Limits { rounds: 3, ..Limits::default() },
        ..planned("balance-undone", "a move between two members is cancelled at any moment")
    }
}

fn leaving() -> Scenario {
    Scenario {
        memberships: vec![vec![0], vec![0, 1]],
        limits: Limits { rounds: 4, removals: 1, ..Limits::default() },
        ..planned("leaving", "a shard leaves and is added back at any moment")
    }
}

fn loss() -> Scenario {
    Scenario {
        memberships: vec![vec![0, 1]],
        limits: Limits { rounds: 5, volume_losses: 1, returns: 1, ..Limits::default() },
        ..planned("loss", "a volume is lost, is declared lost and then reappears")
    }
}

fn change_after_loss() -> Scenario {
    Scenario {
        memberships: vec![vec![0, 1], vec![0]],
        must_settle: false,
        limits: Limits { rounds: 6, volume_losses: 1, ..Limits::default() },
        ..planned(
            "change-after-loss",
            "the ring changes between the grants that reassign lost ranges",
        )
    }
}

fn late_receive() -> Scenario {
    Scenario {
        must_settle: true,
        limits: Limits { rounds: 2, volume_losses: 1, ..Limits::default() },
        name: "late-receive",
        description: "a RECEIVE intended for a lost volume reaches its replacement",
        ..change_after_loss()
    }
}
