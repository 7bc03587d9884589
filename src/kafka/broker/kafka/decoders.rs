//! Limits the CPU and memory of work whose cost a producer controls: decompression, validation and
//! recompression. Such work runs only while it has a *turn*, which is a permit that owners share
//! fairly. An *owner* is the producer's principal, or the topic if the producer is anonymous.
//!
//! Work begins with a small budget of memory. Work that exceeds it starts again in a second queue,
//! so that a few huge batches delay only each other.

use purlin_base::env::fair_semaphore::{FairPermit, FairSemaphore};
use purlin_base::env::spawn;

/// The memory that each turn of the small queue should have. That queue's memory is divided by this
/// to get its number of turns.
const SMALL_BYTES_MIN: usize = 8 * 1024 * 1024;
/// The most memory that one turn has.
const LARGE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The most cores that count when turns and threads are sized.
const CORES_MAX: usize = 16;

/// The most threads that this work and the building of large responses occupy.
pub fn decoder_threads() -> usize {
    2 * cores() + 2 + builder_threads()
}

/// The most threads that build large responses.
pub(super) fn builder_threads() -> usize {
    (cores() / 2).max(2)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(CORES_MAX)
}

/// The node's two queues for decoding work, with a small and a large memory budget.
#[derive(Debug)]
pub(super) struct Decoders {
    small: DecoderPool,
    large: DecoderPool,
}

/// One of the two queues, with its turns.
#[derive(Debug)]
struct DecoderPool {
    turns: FairSemaphore,
    /// The memory budget of one turn.
    bytes: usize,
}

impl DecoderPool {
    fn new(bytes: usize, count: usize) -> Self {
        Self {
            turns: FairSemaphore::new(count, count.div_ceil(2)),
            bytes: (bytes / count).min(LARGE_BYTES_MAX),
        }
    }

    async fn run<T>(&self, owner: &str, work: impl FnOnce(usize) -> T) -> T {
        let _turn = self.turns.take(owner).await;
        spawn::in_place(|| work(self.bytes))
    }
}

impl Decoders {
    pub(super) fn new(bytes: usize) -> Self {
        let small = bytes / 3;
        let large = bytes / 3 * 2;
        Self {
            small: DecoderPool::new(small, (small / SMALL_BYTES_MIN).clamp(2, 2 * cores())),
            large: DecoderPool::new(large, (large / LARGE_BYTES_MAX).max(1)),
        }
    }

    /// The bytes of memory that the turns in use may take.
    pub(super) fn held(&self) -> usize {
        [&self.small, &self.large].iter().map(|pool| pool.turns.held() * pool.bytes).sum()
    }

    /// Returns a handle that runs work for `owner`.
    pub(super) fn of<'a>(&'a self, owner: &'a str) -> Decoder<'a> {
        Decoder { pools: self, owner }
    }
}

/// Runs one owner's decoding work, each piece under a turn.
#[derive(Debug, Clone, Copy)]
pub struct Decoder<'a> {
    pools: &'a Decoders,
    owner: &'a str,
}

impl Decoder<'_> {
    pub fn owner(&self) -> &str {
        self.owner
    }

    /// A turn for work that reads a batch as a stream.
    pub(super) async fn turn(self) -> FairPermit {
        self.pools.small.turns.take(self.owner).await
    }

    /// Runs `work` with a budget of bytes, and with a larger one if it `needs_more`.
    pub async fn run<T>(self, mut work: impl FnMut(usize) -> T, needs_more: fn(&T) -> bool) -> T {
        let first = self.pools.small.run(self.owner, &mut work).await;
        if needs_more(&first) { self.pools.large.run(self.owner, work).await } else { first }
    }
}
