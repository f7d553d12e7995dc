use ::barrier::{Refusal, Unconfirmed};
use shard_api::{Problem, SnapshotId};

use super::*;

const ID: SnapshotId = SnapshotId(1);

impl Fixture {
    pub(super) fn prepare_hold(&mut self) -> Result<(), Refusal> {
        self.control(|reply| ControlRequest::Barrier(BarrierRequest::Prepare(reply))).unwrap()
    }

    pub(super) fn hold(&mut self, max_pause: Duration) -> Result<BegunHold, Problem> {
        self.control(|reply| {
            ControlRequest::Barrier(BarrierRequest::Hold(ID, max_pause, None, reply))
        })
    }

    /// Returns the confirmed ranges.
    pub(super) fn release(&mut self) -> Result<RangeSet, Unconfirmed> {
        let released = self.control(|it| ControlRequest::Barrier(BarrierRequest::Release(ID, it)));
        Ok(released?.confirm(true)?.0.ranges.ranges())
    }
}

#[test]
fn every_kind_of_write_is_held_until_the_release() {
    let mut fixture = Fixture::new();
    let batch = fixture.batch_of("SET k before");
    let pending = fixture.hold(Duration::MAX).unwrap().pending;
    assert_eq!(pending.last_batch(), batch);
    fixture.call("MULTI");
    fixture.call("SET k after");
    let is_held = |outcome| matches!(outcome, CommandOutcome::Hold(Hold::Barrier(_)));
    for line in ["EXEC", "SET k after", "DEL k", "EVAL redis.call('del',KEYS[1]) 1 k"] {
        assert!(is_held(fixture.run(line)), "{line}");
    }
    let rename = renaming::Rename { id: 1, database: 0, source: "k".into(), target: "l".into() };
    for step in [renaming::Step::Try, renaming::Step::Lock] {
        let command = renaming::Request { rename: rename.clone(), step }.command();
        assert!(is_held(fixture.executor.execute(
            &mut fixture.router,
            &command,
            Prefetch::NotStarted,
            ServerInfo::default
        )));
    }
    assert!(is_held(fixture.run(&format!("RINGKV.FLUSH {} {} 10 ALL", Point::MIN, Point::MAX))));
    assert_eq!(fixture.executor.state.data.writer.last_batch(), batch);
    assert_eq!(fixture.release(), Ok(RangeSet::full()));
    assert_eq!(fixture.reply("GET k"), Reply::Bulk("before".into()));
}

#[test]
fn commands_resume_before_the_disk_has_the_snapshot_and_stay_out_of_it() {
    let mut fixture = Fixture::new();
    fixture.call("SET k oldest");
    fixture.sync();
    fixture.engine.hold();
    for line in ["SET k old", "SET k sealed"] {
        fixture.call(line);
        fixture.executor.seal(BlockingLimit::None);
    }
    fixture.call("SET open 1");
    let mut pending = fixture.hold(Duration::MAX).unwrap().snapshot.unwrap();
    assert_eq!(fixture.release(), Ok(RangeSet::full()));
    assert_eq!(fixture.call("MSET k later new 1"), "OK");
    fixture.executor.seal(BlockingLimit::None);
    assert!(pending.try_recv().is_err());
    fixture.engine.resume();
    fixture.sync();
    let snapshot = pending.try_recv().unwrap().unwrap();
    let value = |key: &str| snapshot.get(&RecordKey::new(key.as_bytes())).unwrap()?.value;
    assert_eq!(["k", "open", "new"].map(value), [Some("sealed".into()), Some("1".into()), None]);
}

#[test]
fn a_frozen_range_is_not_claimed() {
    let mut fixture = Fixture::new();
    fixture.publish(&frozen("k"));
    fixture.hold(Duration::MAX).unwrap();
    assert_eq!(fixture.release(), Ok(RangeSet::from(range_of("k")).complement()));
}

#[test]
fn a_change_of_ownership_or_admission_during_the_hold_fails_the_barrier() {
    let mut returned = serving();
    returned.ranges.insert(range_of("k"), RangeClaim { epoch: 3, frozen: false });
    let dismissed = RangeTable { admission: Admission::Waiting("lost".into()), ..serving() };
    for changed in [frozen("k"), without("k"), returned, dismissed, migrating()] {
        let mut fixture = Fixture::new();
        fixture.hold(Duration::MAX).unwrap();
        fixture.publish(&changed);
        assert_eq!(fixture.release(), Err(Unconfirmed::ClaimsChanged), "{changed:?}");
    }
}

#[test]
fn no_hold_begins_before_admission_or_during_a_migration() {
    for (range_table, status) in [(RangeTable::waiting("starting"), 503), (migrating(), 503)] {
        let mut fixture = Fixture::new();
        fixture.publish(&range_table);
        assert_eq!(fixture.hold(Duration::MAX).unwrap_err().status, status);
        assert_eq!(fixture.release(), Err(Unconfirmed::Unknown));
    }
}

fn migrating() -> RangeTable {
    RangeTable { admission: Admission::Migrating, ..serving() }
}
