use std::future::pending;

use parking_lot::Mutex;

use super::*;

#[tokio::test]
async fn blocking_code_waits_for_another_task_on_the_same_thread() {
    // The later rounds reuse the stack.
    for round in 0..3 {
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move { sender.send(round) });
        assert_eq!(suspendable(async { block_on(receiver) }).await, Ok(round));
    }
    assert_eq!(IDLE.with_borrow(Vec::len), 1);
}

#[test]
fn a_dropped_coroutine_releases_its_locks_and_runs_no_further() {
    static HAS_CONTINUED: Mutex<bool> = Mutex::new(false);
    let mut task = suspendable(async {
        let mut has_continued = HAS_CONTINUED.lock();
        block_on(pending::<()>());
        *has_continued = true;
    });
    assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert!(HAS_CONTINUED.is_locked());
    drop(task);
    assert_eq!(HAS_CONTINUED.try_lock().as_deref(), Some(&false));
}

#[test]
#[should_panic(expected = "would block the simulation's only thread")]
fn a_wait_outside_a_coroutine_fails_instead_of_hanging() {
    block_on(pending::<()>());
}
