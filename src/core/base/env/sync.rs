//! Locks that a panic does not poison, for state that every change leaves whole.
//!
//! A panic ends only its own task, and must not spread through a lock. Where it can leave a change
//! half done, use the standard mutex, whose poison is the evidence.

pub use parking_lot::{Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
