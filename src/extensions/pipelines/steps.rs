//! What a pipeline does to a record between its source and its sink.

use super::error::Error;
use super::events::DialectStep;
use super::jq::Transform;
use super::pipeline::{Pipeline, Route};
use super::record::Record;
use super::reload::ReloadFilter;
use super::repeats::RepeatFilter;
use super::schemas::Codec;
use crate::limits::connect as limits;
use purlin_client_core::Cluster;
use purlin_records::schema_client::Registry;
use std::collections::VecDeque;
use std::sync::Arc;

/// Decodes, transforms and encodes.
pub(super) struct Steps<'a> {
    /// The size above which a record counts as bad.
    bytes_max: usize,
    transform: Option<Transform>,
    registry: Registry,
    /// The decoder and encoders, or `None` if the pipeline neither decodes nor encodes.
    codec: Option<Codec<'a>>,
    /// The number of records at the front of the input that are decoded, but not yet transformed.
    decoded: usize,
    /// Unwraps records that are in one of Kafka Connect's formats for rows and events. It stops the
    /// pipeline at such a record if the sink's settings do not say what the format means.
    dialect: Option<DialectStep>,
    /// Drops the rows that a PostgreSQL source has sent again, if the sink would add them twice.
    repeats: Option<RepeatFilter>,
    /// If retention has deleted the first full copy of a PostgreSQL table from the topic, a new
    /// sink is filled from a later copy. This filter drops the table's events that precede that
    /// copy.
    reloads: Option<ReloadFilter>,
}

impl<'a> Steps<'a> {
    /// Sets up the steps, and fetches the schemas to encode with.
    pub(super) async fn open(
        pipeline: &'a Pipeline,
        cluster: &Arc<Cluster>,
    ) -> Result<Self, Error> {
        let bytes_max = pipeline.record_bytes_max;
        let transform = pipeline.transform.clone().map(|jq| Transform::new(jq, bytes_max));
        let registry = pipeline.schemas.registry(cluster).await?;
        let codec = pipeline.schemas.open(&registry).await?;
        let dialect = match &pipeline.route {
            Route::Export(_, sink) => sink.dialect().map(DialectStep::new),
            _ => None,
        };
        let repeats = RepeatFilter::of(pipeline, cluster);
        let reloads = ReloadFilter::of(pipeline, cluster);
        Ok(Self { bytes_max, transform, registry, codec, decoded: 0, dialect, repeats, reloads })
    }

    /// Makes `reloads` read again from which table copies the sink begins, because a new choice may
    /// have been stored. See [`ReloadFilter::forget`].
    pub(super) fn forget_reloads(&mut self) {
        self.reloads.iter_mut().for_each(ReloadFilter::forget);
    }

    /// Whether `repeats` relies on the *backlog*: the topic's end offsets when the pipeline began.
    /// The backlog is stored if the topic's first records were gone by then. The sink may never
    /// have had a repeated row below those offsets, so such a row is not safe to skip. See
    /// [`RepeatFilter::needs_backlog`].
    pub(super) fn needs_backlog(&self) -> bool {
        self.repeats.as_ref().is_some_and(RepeatFilter::needs_backlog)
    }

    /// The registry, with the schemas that decoding has cached.
    pub(super) fn registry(&self) -> Registry {
        self.registry.clone()
    }

    /// Takes some records from the front of `input`, and returns their results. A record that fails
    /// a step is returned too, with the cause in its `fault`.
    pub(super) async fn process(
        &mut self,
        input: &mut VecDeque<Record>,
    ) -> Result<Vec<Record>, Error> {
        if let Some(reloads) = self.reloads.as_mut().filter(|_| self.decoded == 0) {
            reloads.apply(input).await?;
        }
        if input.is_empty() {
            return Ok(Vec::new());
        }
        let mut output = self.convert(input).await?;
        if let Some(repeats) = &mut self.repeats {
            repeats.remove_from(&mut output).await?;
        }
        if let Some(dialect) = &mut self.dialect {
            dialect.apply(&mut output)?;
        }
        Ok(output)
    }

    /// Decodes, transforms and encodes some records from the front of `input`.
    async fn convert(&mut self, input: &mut VecDeque<Record>) -> Result<Vec<Record>, Error> {
        let bytes_max = self.bytes_max;
        let Some(codec) = &mut self.codec else { return self.transform(input).await };
        // JSON can be much larger than its encoding, so only one batch is decoded at a time.
        if self.decoded == 0 {
            let mut bytes = 0;
            for record in input.iter_mut() {
                record.check_size(bytes_max);
                codec.decode(record, bytes_max).await?;
                (self.decoded, bytes) = (self.decoded + 1, bytes + record.bytes());
                if bytes >= limits::BATCH_BYTES {
                    break;
                }
            }
        }
        let mut batch: VecDeque<Record> = input.drain(..self.decoded).collect();
        let mut output = self.transform(&mut batch).await?;
        self.decoded = batch.len();
        batch.into_iter().rev().for_each(|record| input.push_front(record));
        if let Some(codec) = &self.codec {
            for record in &mut output {
                codec.encode(record);
                record.check_size(bytes_max);
            }
        }
        Ok(output)
    }

    /// The step of [`Self::process`] between decoding and encoding.
    async fn transform(&mut self, input: &mut VecDeque<Record>) -> Result<Vec<Record>, Error> {
        let bytes_max = self.bytes_max;
        input.iter_mut().for_each(|record| record.check_size(bytes_max));
        let Some(transform) = &mut self.transform else { return Ok(std::mem::take(input).into()) };
        let mut output = transform.apply(input).await?;
        output.iter_mut().for_each(|record| record.check_size(bytes_max));
        Ok(output)
    }
}
