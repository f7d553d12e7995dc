//! Pure. Timed client operations, from which histories are built.

/// A client operation with its call and reply times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation<A> {
    /// The operation and its outcome.
    pub action: A,
    /// Call time, in nanoseconds on a clock that all clients share. Must be greater than 0.
    pub called: u64,
    /// Reply time, or [`u64::MAX`] if no reply arrived.
    pub replied: u64,
}

/// Whether the operations are linearizable, by exhaustive search. `apply` returns the state after
/// an operation, or `None` if the operation's result contradicts the state before it.
pub fn is_linearizable<A: Clone, S>(
    operations: &[Operation<A>],
    state: &S,
    may_be_missing: impl Fn(&A) -> bool + Copy,
    apply: impl Fn(&A, &S) -> Option<S> + Copy,
) -> bool {
    if operations.iter().all(|operation| may_be_missing(&operation.action)) {
        return true;
    }
    (0..operations.len()).any(|index| {
        let mut rest = operations.to_vec();
        let next = rest.remove(index);
        let is_first =
            rest.iter().all(|other| may_be_missing(&other.action) || other.replied >= next.called);
        let after = apply(&next.action, state).filter(|_| is_first);
        after.is_some_and(|after| is_linearizable(&rest, &after, may_be_missing, apply))
    })
}
