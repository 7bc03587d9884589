//! Encodes a Parquet row group on another thread, while the *runner*, the task that runs the
//! pipeline, collects the next one.

use super::fatal;
use crate::files::{self, EncodedGroup, RowGroup};
use purlin_base::env::spawn::spawn;
use purlin_pipelines::Error;
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// The threads that encode row groups. Two are enough to keep up with the runner. The blocking pool
/// is not used, because it has many threads, and glibc's allocator holds on to freed memory for
/// each thread.
static ENCODERS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(2).thread_name("purlin-encode").build()
});

/// A row group that is being encoded.
pub(super) struct Encoding {
    task: JoinHandle<Option<Result<EncodedGroup, files::Error>>>,
    bytes: usize,
}

impl Encoding {
    /// Starts to encode `group`. Returns `None` if it has no rows.
    pub(super) fn start(group: RowGroup) -> Result<Option<Self>, Error> {
        let bytes @ 1.. = group.bytes() else { return Ok(None) };
        let _inside = ENCODERS.as_ref().map_err(fatal)?.enter();
        Ok(Some(Self { task: spawn("encode rows", async move { group.encode() }), bytes }))
    }

    /// The group's size before compression.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) async fn finish(self) -> Result<EncodedGroup, Error> {
        let result = self.task.await.ok().flatten();
        result
            .ok_or_else(|| fatal("encoding rows panicked; this is a bug in Purlin"))?
            .map_err(fatal)
    }
}
