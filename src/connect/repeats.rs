//! Leaves out the new copy of an altered table, for a sink that would add its rows a second time.

use super::columns::REPEATED_HEADER;
use super::error::Error;
use super::pipeline::{Pipeline, RepeatedRows, Route};
use super::record::Record;
use super::topics;
use crate::client::Cluster;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct Repeats {
    cluster: Arc<Cluster>,
    /// Whether the pipeline's file asks for it.
    is_requested: bool,
    /// The topics whose repeated rows are known to be needless.
    checked: BTreeSet<String>,
}

impl Repeats {
    /// `None` if the pipeline's sink is to get them.
    pub(super) fn of(pipeline: &Pipeline, cluster: &Arc<Cluster>) -> Option<Self> {
        let (source, adds_rows) = match &pipeline.route {
            Route::Import(..) => return None,
            Route::Copy(source, _) => (source, false),
            Route::Export(source, sink) => (source, sink.dialect().is_some() && !sink.is_keyed()),
            Route::Post(source, _) => (source, true),
        };
        let is_requested = source.repeated_rows == Some(RepeatedRows::Skip);
        (is_requested || (adds_rows && source.repeated_rows.is_none())).then(|| Self {
            cluster: cluster.clone(),
            is_requested,
            checked: BTreeSet::new(),
        })
    }

    pub(super) async fn remove_from(&mut self, records: &mut Vec<Record>) -> Result<(), Error> {
        for record in records.iter().filter(|record| is_repeated(record)) {
            let topic = record.origin.name();
            if !self.checked.contains(topic) {
                Box::pin(self.check(topic)).await?;
                purlin_base::warn!(
                    "leaving out the rows that topic {topic} repeats after ALTER TABLE; a pipeline that \
                     needs them must set repeated_rows = \"write\" in [source]"
                );
                self.checked.insert(topic.to_owned());
            }
        }
        if !self.checked.is_empty() {
            records.retain(|record| !is_repeated(record));
        }
        Ok(())
    }

    /// Compaction may have removed the events that they repeat.
    async fn check(&self, topic: &str) -> Result<(), Error> {
        if self.is_requested
            || !topics::find(&self.cluster, topic).await?.is_some_and(|topic| topic.is_compacted)
        {
            return Ok(());
        }
        Err(Error::Fatal(format!(
            "the source has sent all rows of an altered table again, and in the compacted topic {topic} \
             they replace earlier events; set repeated_rows = \"skip\" in [source] if this pipeline \
             has read those events, and otherwise repeated_rows = \"write\""
        )))
    }
}

fn is_repeated(record: &Record) -> bool {
    record.headers.iter().any(|header| header.key == REPEATED_HEADER)
}
