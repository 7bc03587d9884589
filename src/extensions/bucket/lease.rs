//! A lease: an object in the bucket that one process holds by rewriting it periodically.
//!
//! No clocks are compared: a process takes a lease over after it has seen no change in it for
//! `LEASE_MS`. A holder can thus lose the lease while it is paused, and must call
//! [`Lease::is_held`] before each step that needs the lease.

use super::{Bucket, Version};
use bytes::Bytes;
use purlin_base::env::{rng, spawn};
use purlin_base::types::TopicId;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// Time between two renewals of a lease.
const LEASE_RENEW_MS: u64 = 2_000;
/// A lease that does not change for this long may be taken over.
pub(crate) const LEASE_MS: u64 = 15_000;
/// Largest lease object that is read.
const LEASE_BYTES_MAX: u64 = 1024;

/// The content of a lease that was released.
const FREE: &[u8] = b"free\n";

/// The time between two reads of another holder's lease.
const POLL: Duration = Duration::from_millis(500);

/// A held lease, which is renewed in the background until it is released or dropped.
#[derive(Debug)]
pub struct Lease {
    holder: Holder,
    /// Stops the task that renews the lease.
    renewal: AbortHandle,
}

/// This process as the holder of one lease.
#[derive(Debug, Clone)]
struct Holder {
    bucket: Bucket,
    /// The name of the lease's object.
    name: &'static str,
    /// A random id, with which the object's content begins while this process holds the lease.
    id: String,
}

impl Holder {
    /// Writes the lease conditionally. Each `step` gives different content, and so a new version.
    async fn write(&self, step: u64, expected: Option<Version>) -> io::Result<Option<Version>> {
        self.bucket.put_if(self.name, format!("{} {step}\n", self.id).into(), expected).await
    }

    /// The lease's version, if it is ours.
    async fn current(&self) -> io::Result<Option<Version>> {
        let object = self.bucket.get(self.name, LEASE_BYTES_MAX).await?;
        Ok(object
            .filter(|(text, _)| text.starts_with(self.id.as_bytes()))
            .map(|(_, version)| version))
    }

    /// Returns whether the lease was free or abandoned, and is now ours.
    async fn take(&self) -> io::Result<bool> {
        let mut last_read = self.bucket.get(self.name, LEASE_BYTES_MAX).await?;
        let is_free = |last_read: &Option<(Bytes, Version)>| {
            last_read.as_ref().is_none_or(|lease| lease.0 == FREE)
        };
        let deadline = Instant::now() + Duration::from_millis(LEASE_MS);
        while !is_free(&last_read) && Instant::now() < deadline {
            sleep(POLL).await;
            let now = self.bucket.get(self.name, LEASE_BYTES_MAX).await?;
            if now != last_read && !is_free(&now) {
                return Ok(false);
            }
            last_read = now;
        }
        let Some(first) = self.write(0, last_read.map(|(_, version)| version)).await? else {
            return Ok(false);
        };
        if self.write(1, Some(first.clone())).await?.is_none() {
            return Ok(false);
        }
        // These two writes have false conditions, and so must be refused. They detect the
        // S3-compatible stores that accept a condition and ignore it.
        if self.write(2, Some(first)).await?.is_some() || self.write(3, None).await?.is_some() {
            let cause = "the store ignores conditional writes (If-Match and If-None-Match)";
            return Err(io::Error::new(ErrorKind::Unsupported, cause));
        }
        Ok(true)
    }

    /// Rewrites the lease periodically, until it finds that the lease is no longer ours.
    async fn renew(self) {
        for step in 4.. {
            sleep(Duration::from_millis(LEASE_RENEW_MS)).await;
            // Errors are ignored here, because the holder's own requests report an unreachable
            // store.
            match self.current().await {
                Ok(None) => return,
                Ok(version) => drop(self.write(step, version).await),
                Err(_) => {}
            }
        }
    }
}

impl Lease {
    /// Takes the lease, or returns `None` if a live process holds it. Waits for the lease of a dead
    /// process to expire.
    pub async fn acquire(bucket: &Bucket, name: &'static str) -> io::Result<Option<Self>> {
        let id = TopicId(rng::id_bytes()).to_string();
        let holder = Holder { bucket: bucket.clone(), name, id };
        if !holder.take().await? {
            return Ok(None);
        }
        let renewal = spawn::spawn("renew a lease", holder.clone().renew()).abort_handle();
        Ok(Some(Self { holder, renewal }))
    }

    /// True if no other process has held the lease since it was acquired.
    pub async fn is_held(&self) -> io::Result<bool> {
        Ok(self.holder.current().await?.is_some())
    }

    /// Marks the lease as free. If that fails, the next holder only has to wait for it to expire.
    pub async fn release(self) {
        self.renewal.abort();
        let Holder { bucket, name, .. } = &self.holder;
        let release = async {
            // The write is retried after a conflict, because a last renewal may still be in flight.
            while let Ok(Some(version)) = self.holder.current().await {
                let written = bucket.put_if(name, Bytes::from_static(FREE), Some(version)).await;
                if !matches!(written, Ok(None)) {
                    break;
                }
                sleep(POLL).await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_millis(LEASE_MS), release).await;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}
