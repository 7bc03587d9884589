//! Power loss under the real binary: every node on a disk of its own that forgets what was not
//! synced, load, the power of all of them cut at once, again and again.

#[cfg_attr(not(feature = "librdkafka"), allow(dead_code, reason = "some users are left out"))]
mod bench;
mod disk_tests;
#[cfg(feature = "librdkafka")]
mod faults;
mod findings;
mod mirror;
#[cfg(feature = "librdkafka")]
mod rounds;
mod sick_disk;
mod slow_follower;
mod slow_quorum;
mod slow_requests;
mod wal;
