//! Shell. Coroutines, which let synchronous code wait on a simulation's only thread. Each has its
//! own stack, but shares the thread-local state that holds the simulated clocks and network.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use generator::{Generator, Gn};
use tokio::sync::oneshot;

/// The size of a coroutine's stack, which is that of a thread.
const STACK_WORDS: usize = (2 << 20) / size_of::<usize>();

thread_local! {
    /// The waker of the task that last resumed a coroutine.
    static WAKER: RefCell<Waker> = RefCell::new(Waker::noop().clone());
    /// Finished coroutines. Reusing their stacks saves system calls and page faults.
    static IDLE: RefCell<Vec<Coroutine>> = const { RefCell::new(Vec::new()) };
}

/// Hides the lifetime, which would keep the compiler from proving that a future is `Send`.
struct Coroutine(Generator<'static, (), ()>);

impl Coroutine {
    /// Runs until the coroutine finishes or waits. The end of a wait wakes `waker`.
    fn resume(&mut self, waker: &Waker) {
        WAKER.set(waker.clone());
        self.0.resume();
    }
}

/// Polls a future in a coroutine, so that the synchronous code in it may block. Dropping the
/// result unwinds that code from where it waits, which is how a simulated crash ends a thread.
pub fn suspendable<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Pin<Box<dyn Future<Output = T> + Send>> {
    let future = Box::pin(future);
    let (sender, mut output) = oneshot::channel();
    let idle = IDLE.with_borrow_mut(Vec::pop);
    let mut coroutine = idle.unwrap_or_else(|| Coroutine(Gn::new_opt(STACK_WORDS, || ())));
    coroutine.0.init_code(move || drop(sender.send(block_on(future))));
    Box::pin(async move {
        let resume = poll_fn(|context| {
            coroutine.resume(context.waker());
            output.try_recv().map_or(Poll::Pending, Poll::Ready)
        });
        let output = resume.await;
        IDLE.with_borrow_mut(|idle| idle.push(coroutine));
        output
    })
}

/// Whether the caller runs in a coroutine, and so is able to block.
pub fn can_suspend() -> bool {
    generator::is_generator()
}

/// Suspends the calling coroutine until the future completes.
///
/// # Panics
/// The caller is not in a coroutine.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    assert!(
        can_suspend(),
        "this wait would block the simulation's only thread; move its caller, which \
         RUST_BACKTRACE=1 shows, into `blocking::run` or `blocking::allow`"
    );
    let mut future = pin!(future);
    loop {
        let waker = WAKER.with_borrow(Waker::clone);
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        #[expect(deprecated, reason = "its successor needs an argument in every calling function")]
        generator::yield_with(());
    }
}

#[cfg(test)]
mod tests;
