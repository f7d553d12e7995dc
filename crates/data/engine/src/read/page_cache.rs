//! Shell. Reads blocks from SST files, either waiting for the disk or only from the page cache.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use lsm_tree::{DescriptorTable, GlobalTableId};
use tokio::time::Instant;

use crate::ReadMode;

/// A read that takes longer has probably gone to the disk.
const SLOW_READ: Duration = Duration::from_micros(300);
/// This many fast reads must follow a slow one before the page cache is trusted again.
const FAST_READS_TO_TRUST: u32 = 32;
/// A larger block is only brought into the page cache by a hint or a prefetch. The allocator would
/// keep a large buffer for each of the many threads that prefetch.
const MAX_PREFETCH_BYTES: usize = 16 << 10;

/// The open files for point reads. Scans use other descriptors, because they need readahead.
pub(super) struct Files {
    open: DescriptorTable,
    /// Whether the file system can refuse a read that would wait. FUSE, NFS and tmpfs cannot.
    can_refuse: AtomicBool,
    /// On other file systems, every read is expected to wait while this is not zero.
    n_reads_until_trusted: AtomicU32,
}

impl Files {
    pub(super) fn new(max_open: usize) -> Self {
        Self {
            open: DescriptorTable::new(max_open),
            can_refuse: AtomicBool::new(true),
            n_reads_until_trusted: AtomicU32::new(0),
        }
    }

    pub(super) fn open(&self, id: GlobalTableId, path: &Path) -> io::Result<Arc<File>> {
        if let Some(file) = self.open.access_for_table(&id) {
            return Ok(file);
        }
        let file = Arc::new(File::open(path)?);
        os::disable_readahead(&file);
        self.open.insert_for_table(id, Arc::clone(&file));
        Ok(file)
    }

    pub(super) fn close(&self, id: GlobalTableId) {
        self.open.remove_for_table(&id);
    }

    /// Whether non-blocking reads are refused without trying the page cache.
    pub(super) fn is_page_cache_distrusted(&self) -> bool {
        self.n_reads_until_trusted.load(Relaxed) > 0
    }

    /// Reads a block. Returns `None` if `mode` forbids waiting for it, or does not need its bytes.
    pub(super) fn read(
        &self,
        file: &File,
        offset: u64,
        n_bytes: usize,
        mode: ReadMode,
    ) -> io::Result<Option<Vec<u8>>> {
        let (is_large, can_refuse) = (n_bytes > MAX_PREFETCH_BYTES, self.can_refuse.load(Relaxed));
        match mode {
            ReadMode::Hint if is_large || !can_refuse => os::start_reading(file, offset, n_bytes),
            ReadMode::Prefetch if is_large => {
                os::start_reading(file, offset, n_bytes);
                let last_byte = offset + n_bytes as u64 - 1;
                self.wait_for(file, last_byte, &mut [0])?;
            }
            // Probe one byte, because a refused read makes this thread request all of its pages.
            ReadMode::NonBlocking
                if is_large
                    && can_refuse
                    && os::read_cached(file, offset + n_bytes as u64 / 2, &mut [0])
                        == Some(false) => {}
            ReadMode::Hint | ReadMode::NonBlocking if can_refuse => {
                let mut block = vec![0; n_bytes];
                match os::read_cached(file, offset, &mut block) {
                    Some(true) => return Ok(Some(block)),
                    // Only recent kernels start the read that they refuse.
                    Some(false) if mode == ReadMode::Hint => {
                        os::start_reading(file, offset, n_bytes);
                    }
                    Some(false) => {}
                    None => {
                        self.can_refuse.store(false, Relaxed);
                        return self.read(file, offset, n_bytes, mode);
                    }
                }
            }
            ReadMode::NonBlocking if self.is_page_cache_distrusted() => {}
            _ => {
                let mut block = vec![0; n_bytes];
                return self.wait_for(file, offset, &mut block).map(|()| Some(block));
            }
        }
        Ok(None)
    }

    /// Makes a blocking read. If reads cannot be refused, its duration is the only sign of a miss.
    fn wait_for(&self, file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let started = (!self.can_refuse.load(Relaxed)).then(Instant::now);
        file.read_exact_at(buffer, offset)?;
        if let Some(started) = started {
            // Concurrent updates may be lost, which does no harm.
            let n_left = self.n_reads_until_trusted.load(Relaxed).saturating_sub(1);
            let n_left = if started.elapsed() > SLOW_READ { FAST_READS_TO_TRUST } else { n_left };
            self.n_reads_until_trusted.store(n_left, Relaxed);
        }
        Ok(())
    }
}

#[cfg(target_os = "linux")]
mod os {
    use std::fs::File;
    use std::io::IoSliceMut;
    use std::num::NonZeroU64;

    use rustix::fs::{Advice, fadvise};
    use rustix::io::{Errno, ReadWriteFlags, preadv2};

    pub(super) fn disable_readahead(file: &File) {
        // This is only a hint.
        let _ = fadvise(file, 0, None, Advice::Random);
    }

    /// Has the kernel read a range into the page cache in the background.
    pub(super) fn start_reading(file: &File, offset: u64, n_bytes: usize) {
        // One call reads no more than the device's readahead limit, which is this by default.
        const CHUNK_BYTES: usize = 128 << 10;
        for start in (0..n_bytes).step_by(CHUNK_BYTES) {
            let length = NonZeroU64::new(CHUNK_BYTES.min(n_bytes - start) as u64);
            let _ = fadvise(file, offset + start as u64, length, Advice::WillNeed);
        }
    }

    /// Returns whether the page cache has filled the buffer, or `None` if there is no such read.
    pub(super) fn read_cached(file: &File, offset: u64, buffer: &mut [u8]) -> Option<bool> {
        let length = buffer.len();
        match preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) {
            Ok(n_read) => Some(n_read == length),
            // The blocking read that follows reports a real failure.
            Err(Errno::AGAIN | Errno::INTR | Errno::IO | Errno::NOMEM) => Some(false),
            Err(_) => None,
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod os {
    use std::fs::File;

    pub(super) const fn disable_readahead(_: &File) {}

    pub(super) const fn start_reading(_: &File, _: u64, _: usize) {}

    pub(super) const fn read_cached(_: &File, _: u64, _: &mut [u8]) -> Option<bool> {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn file_of(n_bytes: usize) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![7; n_bytes]).unwrap();
        file
    }

    /// The clock is paused, so every read counts as fast.
    #[tokio::test(start_paused = true)]
    async fn without_refusals_the_page_cache_is_trusted_again_after_fast_reads() {
        let (files, file) = (Files::new(1), file_of(1));
        files.can_refuse.store(false, Relaxed);
        files.n_reads_until_trusted.store(FAST_READS_TO_TRUST, Relaxed);
        let read = |mode| files.read(&file, 0, 1, mode).unwrap();
        for _ in 0..FAST_READS_TO_TRUST {
            assert_eq!(
                [ReadMode::NonBlocking, ReadMode::Prefetch].map(read),
                [None, Some(vec![7])]
            );
        }
        assert_eq!(read(ReadMode::NonBlocking), Some(vec![7]));
    }

    #[test]
    fn only_the_thread_that_needs_a_large_block_gets_its_bytes() {
        let (files, file) = (Files::new(1), file_of(MAX_PREFETCH_BYTES + 1));
        let is_read = |n_bytes, mode| files.read(&file, 0, n_bytes, mode).unwrap().is_some();
        assert!(is_read(MAX_PREFETCH_BYTES, ReadMode::Prefetch));
        let modes = [ReadMode::Hint, ReadMode::Prefetch, ReadMode::Blocking];
        assert_eq!(modes.map(|mode| is_read(MAX_PREFETCH_BYTES + 1, mode)), [false, false, true]);
    }
}
