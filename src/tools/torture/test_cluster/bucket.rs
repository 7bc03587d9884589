//! The bucket of a run with tiered storage.

use super::TestCluster;
use std::{fs, io};

/// The directory into which the bucket's objects are saved when the run has found a problem.
pub(super) const FOLDER: &str = "bucket";

/// The S3 access key of a node, by which the test's S3 server can aim faults at that node.
pub(crate) fn access_key(number: usize) -> String {
    format!("torture-node-{number}")
}

impl TestCluster {
    /// The environment variables with which node `number` reaches the bucket, if the run has one.
    pub(super) fn bucket_variables(&self, number: usize) -> Vec<(String, String)> {
        let variables = self.bucket.iter().flat_map(|bucket| bucket.variables(&access_key(number)));
        variables.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Writes the bucket's objects into `FOLDER`, in the run's directory.
    pub(super) fn save_bucket(&self) -> io::Result<()> {
        let folder = self.plan.folder.join(FOLDER);
        for (key, bytes) in self.bucket.iter().flat_map(|bucket| bucket.objects()) {
            fs::create_dir_all(&folder)?;
            // Slashes are replaced, so that no object key can name a path outside the directory.
            fs::write(folder.join(key.replace('/', "+")), bytes)?;
        }
        Ok(())
    }
}
