use super::*;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Runs tasks whose steps take so many milliseconds. Returns the share of the time that each gets.
fn shares<const N: usize>(load: Load, tasks: [(Task, u32); N]) -> [f64; N] {
    let (mut schedule, end) = (Schedule::default(), 1_000 * SECOND);
    let (mut next, mut worked) = ([Duration::ZERO; N], [Duration::ZERO; N]);
    while let Some(index) = (0..N).filter(|it| next[*it] < end).min_by_key(|it| next[*it]) {
        let (task, work) = (tasks[index].0, tasks[index].1 * MS);
        worked[index] += work;
        next[index] += schedule.charge(task, load, work, next[index]) + work;
    }
    worked.map(|time| time.div_duration_f64(end))
}

#[test]
fn tasks_of_one_priority_divide_two_shares_whatever_their_steps_take() {
    let routine = [
        (Task::Pruning, 5),
        (Task::PageCheck, 20),
        (Task::BlobCheck, 200),
        (Task::DatabaseSize, 9),
    ];
    for (load, expected) in [(Load::Busy, 0.5 / 51.0), (Load::Quiet, 1.0 / 31.0)] {
        let shares = shares(load, routine);
        assert!(shares.iter().all(|it| (it / expected - 1.0).abs() < 0.05), "{shares:?}");
    }
}

#[test]
fn urgent_work_and_handoffs_keep_their_shares_beside_any_other() {
    let tasks = [Task::PageGarbage, Task::Handoff, Task::Purge, Task::Pruning, Task::Recount];
    let percents = |load| shares(load, tasks.map(|it| (it, 50))).map(|it| (100.0 * it).round());
    assert_eq!(percents(Load::Busy), [50.0, 4.0, 10.0, 2.0, 0.0]);
    assert_eq!(percents(Load::Quiet), [50.0, 100.0, 20.0, 3.0, 4.0]);
}

#[test]
fn a_burst_is_repaid_only_under_the_load_that_allowed_it() {
    let mut schedule = Schedule::default();
    let mut charge = |load, work| schedule.charge(Task::Recount, load, work, Duration::ZERO);
    let pauses = [10 * MS, 2 * MS, Duration::ZERO].map(|work| charge(Load::Busy, work));
    assert_eq!(pauses, [Duration::ZERO, SECOND, SECOND]);
    assert_eq!(charge(Load::Quiet, 30 * SECOND), Duration::ZERO);
}

#[test]
fn readers_pause_in_turn_once_the_burst_is_used_up() {
    let mut schedule = Schedule::default();
    for now in [Duration::ZERO, 10 * READ_BURST] {
        let charge =
            |seconds| schedule.charge_read(seconds * u64::from(READ_BYTES_PER_SECOND), now);
        assert_eq!([READ_BURST.as_secs(), 1, 2].map(charge), [0, 1, 3].map(Duration::from_secs));
    }
}

#[test]
fn a_shard_is_busy_from_the_threshold_rate_until_the_next_sample() {
    for (n_commands, load) in [(999, Load::Quiet), (1_000, Load::Busy)] {
        let mut schedule =
            Schedule { count_commands: Some(Box::new(move || n_commands)), ..Schedule::default() };
        let loads = [SECOND, SECOND + SAMPLE_INTERVAL / 2, 2 * SECOND].map(|at| schedule.load(at));
        assert_eq!(loads, [load, load, Load::Quiet]);
    }
}
