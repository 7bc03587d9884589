//! Runs a pipeline from topics to a topic. Records and the group's offsets are committed in one
//! transaction.

use super::attempt::Attempt;
use super::offset_copy::OffsetCopy;
use super::reader::{Mode, Reader};
use super::start;
use super::writer::{Targets, Writer};
use crate::error::Error;
use crate::limits::connect as limits;
use crate::pipeline::{TopicSink, TopicSource};
use std::collections::VecDeque;
use tokio::time::Instant;

/// Runs one attempt of the pipeline, until it stops or fails.
pub(super) async fn run(
    mut attempt: Attempt<'_>,
    source: &TopicSource,
    sink: &TopicSink,
) -> Result<(), Error> {
    // `OffsetCopy` backs up the group's offsets in the pipelines' state topic. `seed_group` commits
    // the start of new partitions, and restores lost offsets from that backup.
    let copy = OffsetCopy::open(&attempt).await?;
    Box::pin(start::seed_group(&attempt, source, copy.as_ref())).await?;
    let mut targets = Targets::open(&attempt, sink).await?;
    // The writer opens first, because that aborts any transaction that an earlier run left open.
    // The offsets pending in that transaction would block the reader's fetch of the group's
    // offsets.
    let mut writer = Writer::open(&attempt, attempt.client_id()).await?;
    let mut reader = Reader::open(&attempt, source, Mode::Transactional).await?;
    let result = run_loop(&mut attempt, &mut reader, &mut targets, &mut writer, copy).await;
    writer.close().await;
    reader.close(&result).await;
    result
}

/// Reads, transforms and writes records, and commits once per commit interval. It commits early if
/// partitions are about to be revoked, or if a bad record stops the pipeline.
async fn run_loop(
    attempt: &mut Attempt<'_>,
    reader: &mut Reader,
    targets: &mut Targets<'_>,
    writer: &mut Writer,
    mut copy: Option<OffsetCopy>,
) -> Result<(), Error> {
    let runner = attempt.runner;
    let mut input = VecDeque::new();
    loop {
        let due = Instant::now() + runner.pipeline.commit_interval;
        let mut stop = None;
        let mut is_revoking = false;
        let mut has_work = false;
        while Instant::now() < due && stop.is_none() && !is_revoking {
            is_revoking = reader.gather(&mut input, limits::BATCH_BYTES, due).await?;
            has_work |= !input.is_empty();
            stop = writer.deliver(attempt, targets, &mut input).await?;
        }
        if reader.epoch().is_some() {
            attempt.set_running();
        }
        if has_work {
            reader.put_back(&input);
            writer.send_offsets(&reader.group_offsets()?).await?;
            if let Some(copy) = &mut copy {
                for record in copy.update(reader, reader.positions()) {
                    writer.send(record).await?;
                }
            }
            runner.context.report.committed(writer.commit().await?);
        }
        reader.done();
        if let Some(error) = stop {
            return Err(error);
        }
        if runner.options.shutdown.has_begun() || reader.do_periodic_work().await? {
            return Ok(());
        }
    }
}
