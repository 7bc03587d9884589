//! The interface to the operating system: clocks, randomness, tasks, shutdown, disks and memory.
//!
//! Other crates reach time, randomness, threads and files through this module, so that tests and
//! the simulation can replace them.
//!
//! Invariant: no other module calls `SystemTime::now`, `std::fs`, `tokio::fs`, `tokio::spawn` or a
//! random number generator. `tests/lint/tidy` lists the exceptions, such as `cli` for the files of
//! users. Only this module uses Linux's own interfaces, and each use has a fallback ([`platform`]).
//!
//! Nothing here may know what a record, a topic or a node is.

pub mod alarm;
pub mod background_queue;
pub mod backoff;
pub mod batch_waker;
pub mod budget;
pub mod buffers;
pub mod clock;
pub mod coalesced_timer;
pub mod descriptors;
pub mod disk;
#[cfg(target_os = "linux")]
mod disk_linux;
pub mod disk_memory;
pub mod disk_watch;
pub mod fair_semaphore;
pub mod file_cache;
pub mod lock;
pub mod loggers;
pub mod memory;
pub mod mounts;
pub mod owner;
pub mod page_cache;
pub mod planted_bug;
pub mod platform;
pub mod privacy;
pub mod process;
pub mod rate;
pub mod repoll;
pub mod rng;
pub mod running;
pub mod shutdown;
pub mod signals;
pub mod socket;
pub mod spawn;
pub mod sync;
pub mod usage;
pub mod wakeups;
