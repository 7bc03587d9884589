//! The state of an instance (one process that runs a pipeline) that is kept across the retries
//! after outages.

use super::instance::Instance;
use crate::connector::Context;
use crate::error::Error;
use crate::jq::Program;
use crate::names::TABLE_PLACEHOLDER;
use crate::pipeline::{Pipeline, Route};
use crate::report::Report;
use futures::future::BoxFuture;
use purlin_base::env::shutdown::Shutdown;
use purlin_client_core::Cluster;
use std::cell::Cell;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// A function that connects to the cluster.
pub(crate) type Connect =
    Box<dyn Fn() -> BoxFuture<'static, Result<Arc<Cluster>, purlin_client_core::Error>>>;

/// How an instance runs.
pub struct Options {
    /// Its name; the host's name and a number if `None`.
    pub instance: Option<String>,
    /// Whether to stop once the source has been read to its end.
    pub exit_at_end: bool,
    /// Connects to the cluster. It is called until it succeeds.
    pub connect: Connect,
    /// The signal on which the instance commits once more and stops.
    pub shutdown: Shutdown,
}

/// One instance of a pipeline.
pub struct Runner {
    pub(super) pipeline: Pipeline,
    pub(super) options: Options,
    /// What the source and sink connectors know about the pipeline, and their status report.
    pub(super) context: Context,
    /// The name that this instance has claimed.
    pub(super) instance: Instance,
    /// The cluster's client, once `Options::connect` has succeeded.
    pub(super) cluster: OnceCell<Arc<Cluster>>,
    /// Whether a webhook sink is running. A shutdown then waits for its last commit, even if the
    /// state is `Retrying` because some requests have failed.
    pub(super) is_posting: Cell<bool>,
    /// The earliest time for the next warning about many consecutive bad records.
    pub(super) run_warning_due: Cell<tokio::time::Instant>,
}

/// Builds the context that tells the source and sink connectors about `pipeline`.
pub(crate) fn context(pipeline: &Pipeline) -> Context {
    let context = Context {
        pipeline: pipeline.name.clone(),
        record_bytes_max: pipeline.record_bytes_max,
        has_topic_per_table: pipeline
            .route
            .topic_sink()
            .is_some_and(|sink| sink.topic.contains(TABLE_PLACEHOLDER)),
        sink_topic: pipeline.route.topic_sink().map(|sink| sink.topic.clone()),
        captures: None,
        has_dead_letters: pipeline.dead_letter.is_some(),
        encoder_types_csv_cells: pipeline.schemas.encoder_types_csv_cells(),
        preview: None,
        report: Arc::default(),
        topics: pipeline.route.topics().to_vec(),
        decodes: pipeline.schemas.decodes_values(),
        transforms: pipeline.transform.as_ref().is_some_and(Program::sets_value),
        registry: None,
        sample: Vec::new(),
    };
    // External state is what the source or sink keeps outside the cluster.
    let external_state = match &pipeline.route {
        Route::Import(source, _) => source.external_state(&context),
        Route::Export(_, sink) => sink.external_state(&context),
        Route::Copy(..) | Route::Post(..) => None,
    };
    context.report.update(|status| {
        (status.source, status.sink) = pipeline.route.summaries();
        status.topics = pipeline.route.topics().to_vec();
        status.external_state = external_state;
    });
    context
}

impl Runner {
    /// Creates an instance, and chooses its name.
    pub fn new(pipeline: Pipeline, options: Options) -> Result<Self, Error> {
        let instance = Instance::claim(&pipeline.name, options.instance.as_deref())?;
        let context = context(&pipeline);
        context.report.update(|status| status.instance.clone_from(&instance.name));
        Ok(Self {
            pipeline,
            options,
            context,
            instance,
            cluster: OnceCell::new(),
            is_posting: Cell::new(false),
            run_warning_due: Cell::new(tokio::time::Instant::now()),
        })
    }

    /// The instance's status, kept current.
    pub fn report(&self) -> Arc<Report> {
        self.context.report.clone()
    }
}
