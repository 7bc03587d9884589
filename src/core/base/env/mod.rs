//! The only door to the world: clock, randomness, tasks, shutdown, disk; and memory that is used again.
//!
//! Floor 0. Everything above reaches time, chance, threads and files through here, so that tests
//! and the simulator can put their own world in its place.
//!
//! Invariant: no other module calls `SystemTime::now`, `std::fs`, `tokio::fs`, `tokio::spawn` or
//! a random number generator; `DOORS` in `tests/tidy` has the exceptions, such as `cli` for the
//! files of users. Nor does any use what only Linux has; here, each such use has a fallback ([`platform`]).
//!
//! Must never: know what a record, a topic or a node is.

pub mod alarm;
pub mod backoff;
pub mod batch_waker;
pub mod budget;
pub mod buffers;
pub mod chores;
pub mod clock;
pub mod descriptors;
pub mod disk;
#[cfg(target_os = "linux")]
mod disk_linux;
pub mod disk_memory;
pub mod disk_watch;
pub mod file_cache;
pub mod lock;
pub mod loggers;
pub mod memory;
pub mod mounts;
pub mod owner;
pub mod page_cache;
pub mod platform;
pub mod privacy;
pub mod process;
pub mod pulse;
pub mod rate;
pub mod repoll;
pub mod rng;
pub mod running;
pub mod shutdown;
pub mod signals;
pub mod socket;
pub mod spawn;
pub mod sync;
pub mod turns;
pub mod usage;
pub mod wakeups;
