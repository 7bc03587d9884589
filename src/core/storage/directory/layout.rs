//! Which files a log writes in addition to those of Kafka's on-disk format.

use purlin_base::types::version::VersionGate;

/// Which files a log writes, and expects to find. All logs that use the same
/// [`SharedResources`](crate::SharedResources) have the same layout.
#[derive(Debug)]
pub(crate) enum Layout {
    /// The files of the first release, which every release can open. A log reads the newer files
    /// that it finds, but neither creates nor expects them. The metadata's log and the offline
    /// tools use this, because another release may open their directory next.
    Basic,
    /// The layout of a running node's partitions. It adds the write-ahead log, and files that
    /// detect corruption of the fields which no checksum covers in Kafka's formats. The
    /// `VersionGate` says whether the cluster's metadata version allows the newest formats.
    Full(VersionGate),
}
