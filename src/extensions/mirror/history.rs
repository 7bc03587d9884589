//! Checks that a mirror's two clusters have the same records up to the offset at which the copying
//! ended. A failback, which mirrors in the opposite direction after a failover, relies on that,
//! because it keeps the old source's records below that offset.

use super::api::Settings;
use super::records::batches;
use super::source::Source;
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use purlin_replication::partition::Isolation;
use std::sync::Arc;

/// Whether both clusters have the same records in the last batch below `end`. Records that either
/// cluster no longer has are not compared.
pub async fn share_history(
    clusters: [&Arc<Cluster>; 2],
    topic: &str,
    index: i32,
    end: Offset,
) -> Result<bool, String> {
    let read = async |cluster: &Arc<Cluster>| -> crate::error::Result<_> {
        let source = Source::from_connection(Arc::clone(cluster), &Settings::default())?;
        let row = source
            .read(
                &*cluster.require_topic(topic).await?,
                index,
                end.plus(-1),
                2,
                Isolation::ReadUncommitted,
            )
            .await?;
        Ok(batches::first(&row.records.unwrap_or_default())?
            .map(|batch| batches::digests(&batch.1))
            .transpose()?
            .unwrap_or_default())
    };
    let (first_log, second_log) =
        Box::pin(futures::future::try_join(read(clusters[0]), read(clusters[1])))
            .await
            .map_err(|error| error.0)?;
    Ok(first_log.iter().filter(|record| record.offset < end).all(|record| {
        second_log
            .binary_search_by_key(&record.offset, |candidate| candidate.offset)
            .map_or(true, |at| second_log[at] == *record)
    }))
}
