//! Locks that a panic does not poison, for state that is consistent wherever a panic occurs.
//!
//! A panic ends only its own task, and must not spread through a lock. Where it can leave a change
//! half done, use the standard mutex, whose poisoning reveals that.

pub use parking_lot::{Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
