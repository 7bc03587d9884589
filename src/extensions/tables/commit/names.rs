//! File names that prove who wrote a file: `PIPELINE-SCOPE-EPOCH-LABEL-RANDOM.SUFFIX`. The scope is
//! a hash of the pipeline and its destination. The epoch rises whenever an instance of the pipeline
//! takes over. The label is a tag that the caller chooses.
//!
//! Some stores accept Iceberg manifests only under the usual names, `UUID-mN.avro` and
//! `snap-ID-N-UUID.avro`. So in the names of manifests and manifest lists, the UUID starts with the
//! scope, and N is the epoch.

use super::{Bug, WriterInstance};
use crate::store::file_name;
use aws_lc_rs::digest::{SHA256, digest};

/// How many characters of the pipeline's name are used, so that a file name stays below 255 bytes.
const NAME_CHARS_MAX: usize = 64;

/// The names of one pipeline's files in one destination.
#[derive(Clone)]
pub(crate) struct FileNames {
    /// `PIPELINE-SCOPE-`, with which the names from `file` start.
    prefix: String,
    /// The scope, formatted as the first two groups of a UUID.
    uuid_prefix: String,
    epoch: u64,
    /// This process's identity as a writer, which supplies the random part of each name.
    instance: WriterInstance,
}

impl FileNames {
    /// The scope is a hash of the pipeline's name and the destination's id. It includes the id
    /// because two tables can share a directory.
    pub(crate) fn new(
        pipeline: &str,
        destination: &str,
        epoch: u64,
        instance: &WriterInstance,
    ) -> Self {
        let hash = digest(&SHA256, format!("{destination}/{pipeline}").as_bytes());
        let scope = hash.as_ref()[..6].iter().fold(0, |scope, byte| scope << 8 | u64::from(*byte));
        // Readers of a directory skip names that start with a dot or an underscore.
        let name: String =
            pipeline.trim_start_matches(['.', '_']).chars().take(NAME_CHARS_MAX).collect();
        let uuid_prefix = format!("{:08x}-{:04x}-", scope >> 16, scope & 0xffff);
        Self {
            uuid_prefix,
            prefix: format!("{name}-{scope:012x}-"),
            epoch,
            instance: instance.clone(),
        }
    }

    /// Returns a new, unique file name. `label` must have only letters and digits.
    pub(crate) fn file(&self, label: &str, suffix: &str) -> String {
        assert!(self.epoch > 0, "invariant: a writer claims an epoch before it uploads");
        let id = self.instance.new_id();
        let suffix = suffix.trim_start_matches('.');
        format!("{}{}-{label}-{id:016x}.{suffix}", self.prefix, self.epoch)
    }

    /// Returns a new name for an Iceberg manifest.
    pub(crate) fn manifest(&self) -> String {
        format!("{}-m{}.avro", self.uuid(), self.epoch)
    }

    /// Returns a new name for a snapshot's manifest list.
    pub(crate) fn manifest_list(&self, snapshot_id: i64) -> String {
        format!("snap-{snapshot_id}-{}-{}.avro", self.epoch, self.uuid())
    }

    fn uuid(&self) -> String {
        format!("{}{}", self.uuid_prefix, &self.instance.new_uuid()[self.uuid_prefix.len()..])
    }

    /// The file's label, if this pipeline wrote it.
    pub(crate) fn label<'a>(&self, url: &'a str) -> Option<&'a str> {
        self.parse(url).map(|(_, label)| label)
    }

    /// Whether this pipeline wrote the file in an earlier epoch. Its writer is then fenced, so a
    /// file that is not committed yet never will be.
    pub(crate) fn is_of_earlier_epoch(&self, url: &str) -> bool {
        self.parse(url)
            .is_some_and(|(epoch, _)| epoch < self.epoch || Bug::SweepOwnEpoch.is_planted())
    }

    /// The epoch and the label in a name of this pipeline. The label of an Avro file is empty.
    fn parse<'a>(&self, url: &'a str) -> Option<(u64, &'a str)> {
        if let Some(stem) = file_name(url).strip_suffix(".avro") {
            let (epoch, uuid) = match stem.strip_prefix("snap-") {
                Some(rest) => rest.split_once('-').and_then(|(_, rest)| rest.split_once('-'))?,
                None => stem.split_once("-m").map(|(uuid, epoch)| (epoch, uuid))?,
            };
            return uuid.starts_with(&self.uuid_prefix).then_some((epoch.parse().ok()?, ""));
        }
        let (epoch, rest) = file_name(url).strip_prefix(&self.prefix)?.split_once('-')?;
        let (label, _) = rest.split_once('-')?;
        Some((epoch.parse().ok()?, label))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_epoch_of_this_pipeline_and_table_counts() {
        let names = |pipeline, table, epoch| {
            FileNames::new(pipeline, table, epoch, &WriterInstance::default())
        };
        let own = names("a-1", "t", 9);
        assert_eq!(own.label(&own.file("x", "parquet")), Some("x"));
        for name in [own.file("", "parquet"), own.manifest(), own.manifest_list(1)] {
            let url = format!("s3://lake/{name}");
            assert!(names("a-1", "t", 10).is_of_earlier_epoch(&url));
            for (pipeline, table, epoch) in
                [("a-1", "t", 9), ("a", "t", 10), ("_a-1", "t", 10), ("a-1", "u", 10)]
            {
                assert!(!names(pipeline, table, epoch).is_of_earlier_epoch(&url));
            }
        }
    }
}
