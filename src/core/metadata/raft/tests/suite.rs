//! openraft's own suite, on a disk in memory and on a real one.

use super::super::{LogStore, Machine, open};
use super::*;
use crate::messages::types::TypeConfig;
use crate::publisher::Publisher;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use purlin_base::env::disk::RealDisk;
use purlin_base::env::disk_memory::MemoryDisk;
use tempfile::TempDir;

struct Builder {
    real: bool,
}

impl StoreBuilder<TypeConfig, LogStore, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<TypeConfig>> {
        let guard = tempfile::tempdir().expect("a directory");
        let disk: Arc<dyn Disk> =
            if self.real { Arc::new(RealDisk) } else { Arc::new(MemoryDisk::new()) };
        let mut options = options(disk, &guard.path().join("state"));
        if self.real {
            options.dir = guard.path().join("metadata");
        }
        let member = open(&options, Publisher::new(CLUSTER)).expect("opens");
        Ok((guard, member.log, member.machine))
    }
}

#[tokio::test]
async fn openrafts_storage_suite_passes_in_memory() {
    Suite::test_all(Builder { real: false }).await.expect("the suite passes");
}

#[tokio::test]
#[ignore = "tests/tier long"]
async fn openrafts_storage_suite_passes_on_a_real_disk() {
    Suite::test_all(Builder { real: true }).await.expect("the suite passes");
}
