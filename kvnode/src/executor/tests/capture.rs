use super::*;

/// Creates a queue with one write per listed batch. Versions start at 1.
fn queue(batches: &[BatchNo], limit_bytes: usize) -> CaptureQueue {
    let queue = CaptureQueue::new(limit_bytes, &shell::memory::MemoryBudget::unlimited());
    for (batch, version) in batches.iter().copied().zip(1..) {
        queue.push(CapturedWrite {
            batch,
            version,
            key: RecordKey::new(&version.to_be_bytes()),
            record: "record".into(),
        });
    }
    queue
}

#[test]
fn drain_returns_durable_writes_in_order_and_at_least_one() {
    let queue = queue(&[1, 1, 1, 1, 2, 4], 1 << 20);
    for (durable, max_bytes, expected) in [
        (0, usize::MAX, &[][..]),
        (1, 0, &[1]),
        (1, 1, &[2]),
        (2, usize::MAX, &[3, 4, 5]),
        (3, usize::MAX, &[]),
        (9, usize::MAX, &[6]),
    ] {
        let drained = queue.drain_durable(durable, max_bytes);
        let versions: Vec<u64> = drained.iter().map(|entry| entry.version).collect();
        assert_eq!(versions, expected, "{durable}");
    }
    assert_eq!(queue.len_bytes(), 0);
}

#[test]
fn consecutive_writes_to_a_key_in_one_batch_are_collapsed() {
    let queue = CaptureQueue::new(1 << 20, &shell::memory::MemoryBudget::unlimited());
    for version in 1..=1_000 {
        let (key, record) = (RecordKey::new(b"key"), "record".into());
        queue.push(CapturedWrite { batch: 1 + version / 1_000, version, key, record });
    }
    let versions: Vec<u64> =
        queue.drain_durable(2, usize::MAX).iter().map(|entry| entry.version).collect();
    assert_eq!((versions, queue.len_bytes()), (vec![999, 1_000], 0));
}

#[tokio::test(flavor = "current_thread")]
async fn draining_wakes_a_waiting_writer() {
    assert!(!queue(&[], 1).over_limit());
    let queue = queue(&[1], 1);
    let drained = queue.drained();
    assert!(queue.over_limit());
    queue.drain_durable(1, usize::MAX);
    drained.await;
    assert!(!queue.over_limit());
}
