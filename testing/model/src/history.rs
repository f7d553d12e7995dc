//! Pure. Checks that each key's client history is linearizable, independently of the invariants
//! that compare versions.

use std::collections::BTreeMap;

use handoff::invariants::Violation;
use ring::Point;
use stateright::semantics::register::{Register, RegisterOp, RegisterRet};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

use crate::clients::{Client, InFlight};
use crate::scenario::{FIRST_VERSION, Operation};
use crate::shell::CheckResult;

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

    pub(crate) fn invoked(&mut self, client: &Client, in_flight: &InFlight) {
        let operation = match in_flight.operation {
            Operation::Read => RegisterOp::Read,
            Operation::Write => RegisterOp::Write(in_flight.found.map(|found| found.version)),
            Operation::Remove => RegisterOp::Write(None),
        };
        let invoked = self.of(in_flight.point).on_invoke(client.thread, operation).is_ok();
        self.broken |= !invoked;
    }

    pub(crate) fn returned(&mut self, client: &Client, in_flight: &InFlight) {
        let reply = match in_flight.operation {
            Operation::Read => {
                let found = in_flight.found.filter(|found| found.live);
                RegisterRet::ReadOk(found.map(|found| found.version))
            }
            Operation::Write | Operation::Remove => RegisterRet::WriteOk,
        };
        let tester = self.of(in_flight.point);
        let returned = tester.on_return(client.thread, reply).is_ok();
        let has_order = tester.serialized_history().is_some();
        self.broken |= !returned || !has_order;
    }

    pub(crate) fn check(&self) -> CheckResult {
        if self.broken {
            let detail = format!("no linearization exists for {:?}", self.by_key);
            return Err(Violation { invariant: "Linearizable", detail });
        }
        Ok(())
    }
}
