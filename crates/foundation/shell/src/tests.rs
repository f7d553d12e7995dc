use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use crate::clock::{Clock, SystemClock};
use crate::rng::{OsRng, Rng};
use crate::{drain, signal};

fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}

#[test]
fn a_drain_waits_for_every_token() {
    block_on(async {
        let (drain, token) = drain::channel();
        assert!(!token.is_draining());
        let other = token.clone();
        let task = tokio::spawn(async move {
            other.signaled().await;
            other.is_draining()
        });
        drop(token);
        assert_eq!(drain.finish(Duration::from_secs(60)).await, Ok(()));
        assert!(task.await.expect("the task completes"));
    });
}

#[test]
fn a_drain_times_out_after_its_grace_period() {
    block_on(async {
        let (drain, _held) = drain::channel();
        let _also_held = drain.token();
        let unfinished = drain.finish(Duration::from_millis(1)).await;
        assert_eq!(unfinished, Err(drain::Unfinished { tokens: 2 }));
    });
}

#[test]
fn dropping_the_drain_signals_its_tokens() {
    block_on(async {
        let (drain, token) = drain::channel();
        drop(drain);
        token.signaled().await;
    });
}

#[test]
fn clocks_and_randomness() {
    let clock = SystemClock::new();
    let first = clock.monotonic();
    assert!(clock.monotonic() >= first);
    assert!(clock.unix_ms() > 1_600_000_000_000);
    assert_ne!(OsRng.next_u128(), OsRng.next_u128());
}

#[test]
fn input_is_read_until_eof() {
    let mut unread = &[0_u8; 1_000][..];
    signal::read_to_end(&mut unread);
    assert!(unread.is_empty(), "{} bytes are left", unread.len());
}

/// Set in the child process in which [`a_panic_aborts_the_process`] panics.
const PANICS: &str = "RINGKV_TEST_PANICS";

#[test]
fn a_panic_aborts_the_process() {
    if std::env::var_os(PANICS).is_some() {
        crate::panic::abort_on_panic();
        // If the panic unwound, this process would exit successfully.
        let _ = std::thread::spawn(|| assert!(std::hint::black_box(false), "deliberate")).join();
        return;
    }
    let output = std::process::Command::new(std::env::current_exe().expect("this program"))
        .args(["--exact", "tests::a_panic_aborts_the_process", "--nocapture"])
        .env(PANICS, "1")
        .output()
        .expect("the child starts");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("panicked at") && message.contains("deliberate"), "{message}");
    assert_eq!(output.status.signal(), Some(6), "expected SIGABRT");
}

#[test]
fn nohup_is_recognized_by_the_mask_of_ignored_signals() {
    assert_eq!(signal::ignores_hangup("SigBlk:\t0\nSigIgn:\t0000000000001001\n"), Some(true));
    assert_eq!(signal::ignores_hangup("SigBlk:\t1\nSigIgn:\t0000000000001000\n"), Some(false));
    assert_eq!(signal::ignores_hangup(""), None);
}
