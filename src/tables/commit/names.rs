//! File names that prove who wrote a file: `PIPELINE-SCOPE-EPOCH-LABEL-RANDOM.SUFFIX`.

use super::{Bug, Instance};
use crate::store::file_name;
use aws_lc_rs::digest::{SHA256, digest};

/// Of the pipeline's name, so that a file name stays below 255 bytes.
const NAME_CHARS_MAX: usize = 64;

/// The names of one pipeline's files in one destination.
#[derive(Clone)]
pub(crate) struct Names {
    prefix: String,
    epoch: u64,
    instance: Instance,
}

impl Names {
    /// The scope covers the destination's id, because two tables can share a directory.
    pub(crate) fn new(pipeline: &str, destination: &str, epoch: u64, instance: &Instance) -> Self {
        let hash = digest(&SHA256, format!("{destination}/{pipeline}").as_bytes());
        let scope = hash.as_ref()[..6].iter().fold(0, |scope, byte| scope << 8 | u64::from(*byte));
        // Readers of a directory skip names that start with a dot or an underscore.
        let name: String =
            pipeline.trim_start_matches(['.', '_']).chars().take(NAME_CHARS_MAX).collect();
        Self { prefix: format!("{name}-{scope:012x}-"), epoch, instance: instance.clone() }
    }

    /// A new name. `label` has only letters and digits.
    pub(crate) fn file(&self, label: &str, suffix: &str) -> String {
        assert!(self.epoch > 0, "invariant: a writer claims an epoch before it uploads");
        let (id, suffix) = (self.instance.new_id(), suffix.trim_start_matches('.'));
        format!("{}{}-{label}-{id:016x}.{suffix}", self.prefix, self.epoch)
    }

    /// The file's label, if this pipeline wrote it.
    pub(crate) fn label<'a>(&self, url: &'a str) -> Option<&'a str> {
        self.parse(url).map(|(_, label)| label)
    }

    /// Whether the file's writer is fenced, so that it is either committed or never will be.
    pub(crate) fn is_of_earlier_epoch(&self, url: &str) -> bool {
        self.parse(url)
            .is_some_and(|(epoch, _)| epoch < self.epoch || Bug::SweepOwnEpoch.is_planted())
    }

    fn parse<'a>(&self, url: &'a str) -> Option<(u64, &'a str)> {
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
        let names =
            |pipeline, table, epoch| Names::new(pipeline, table, epoch, &Instance::default());
        let url = format!("s3://lake/data/{}", names("a-1", "t", 9).file("x", "parquet"));
        assert_eq!(names("a-1", "t", 1).label(&url), Some("x"));
        assert!(names("a-1", "t", 10).is_of_earlier_epoch(&url));
        for (pipeline, table, epoch) in
            [("a-1", "t", 9), ("a", "t", 10), ("_a-1", "t", 10), ("a-1", "u", 10)]
        {
            assert!(!names(pipeline, table, epoch).is_of_earlier_epoch(&url));
        }
    }
}
