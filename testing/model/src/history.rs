//! Pure. Checks that each key's client history is linearizable, independently of the invariants
//! that compare versions.

use std::collections::BTreeMap;

use handoff::invariants::Violation;
use ring::Point;
use stateright::semantics::register::{Register, RegisterOp, RegisterRet};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

use crate::clients::{Client, Doing};
use crate::scenario::{FIRST_VERSION, Operation};
use crate::shell::Outcome;

type Tester = LinearizabilityTester<u8, Register<Option<u64>>>;

/// The history of each key. A value is identified by its version, and a deletion writes `None`.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Histories {
    by_key: BTreeMap<Point, Tester>,
    /// Whether some history is not linearizable.
    broken: bool,
}

impl Histories {
    fn of(&mut self, point: Point) -> &mut Tester {
        let tester = || Tester::new(Register(Some(FIRST_VERSION)));
        self.by_key.entry(point).or_insert_with(tester)
    }

    pub(crate) fn invoked(&mut self, client: &Client, doing: &Doing) {
        let operation = match doing.operation {
            Operation::Read => RegisterOp::Read,
            Operation::Write => RegisterOp::Write(doing.found.map(|found| found.version)),
            Operation::Remove => RegisterOp::Write(None),
        };
        let invoked = self.of(doing.point).on_invoke(client.thread, operation).is_ok();
        self.broken |= !invoked;
    }

    pub(crate) fn answered(&mut self, client: &Client, doing: &Doing) {
        let answer = match doing.operation {
            Operation::Read => {
                let found = doing.found.filter(|found| found.live);
                RegisterRet::ReadOk(found.map(|found| found.version))
            }
            Operation::Write | Operation::Remove => RegisterRet::WriteOk,
        };
        let tester = self.of(doing.point);
        let returned = tester.on_return(client.thread, answer).is_ok();
        let has_order = tester.serialized_history().is_some();
        self.broken |= !returned || !has_order;
    }

    pub(crate) fn check(&self) -> Outcome {
        if self.broken {
            let detail = format!("no linearization exists for {:?}", self.by_key);
            return Err(Violation { invariant: "Linearizable", detail });
        }
        Ok(())
    }
}
