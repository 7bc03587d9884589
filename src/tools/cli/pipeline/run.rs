//! `purlin connect run`: runs one pipeline in this process, and shows its progress.

use crate::topic::print_notice;
use purlin_base::env::{shutdown, spawn};
use purlin_client_core::Cluster;
use purlin_pipelines::{Runner, State, Status};
use purlin_terminal::connect::Connect;
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::output::printable;
use purlin_terminal::progress::{StatusLine, note};
use purlin_terminal::text::{bytes_for_people, counted};
use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

const DRAW_EVERY: Duration = Duration::from_millis(100);

/// Flags of `connect run`.
#[derive(Debug, clap::Args)]
#[command(after_help = "A pipeline file:\n  \
    name = \"errors\"\n  \
    [source]\n  \
    type = \"file\"                  # file, postgres or topic\n  \
    paths = [\"logs/*.log\"]\n  \
    [transform]                    # optional\n  \
    jq = 'select(.level == \"error\")'\n  \
    [sink]\n  \
    type = \"topic\"                 # topic, file, postgres, http, iceberg or parquet\n  \
    topic = \"errors\"\n\n\
    Examples:\n  \
    purlin connect run errors.toml\n  \
    purlin connect run errors.toml --exit-at-end")]
pub(crate) struct RunArgs {
    /// The pipeline file
    file: PathBuf,
    /// Stop once the source has been read to its current end
    #[arg(short = 'e', long)]
    exit_at_end: bool,
    /// Serve Prometheus metrics at /metrics on this address
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<String>,
    /// A name that is unique among the pipeline's instances, and the same after a restart
    /// [default: the host's name and a number]
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: RunArgs) -> Result<(), Failure> {
    let pipeline = super::load(&args.file)?;
    let name = pipeline.name.clone();
    if let Some(Err(cause)) = args.instance.as_deref().map(purlin_pipelines::check_name) {
        return Err(Failure::Usage(format!("--instance {cause}")));
    }
    let cluster = args.connect.options()?;
    let security = args.connect.security()?;
    let mut interrupts = Interrupts::listen()?;
    let (trigger, shutdown) = shutdown::channel();
    interrupts.on_first_interrupt(move || trigger.begin());
    let options = purlin_pipelines::Options {
        instance: args.instance,
        exit_at_end: args.exit_at_end,
        connect: Box::new(move || {
            Box::pin(Cluster::connect_with(cluster.clone(), security.clone()))
        }),
        shutdown,
    };
    let runner = Runner::new(pipeline, options)?;
    let report = runner.report();
    let mut ready = format!("ready pipeline={name} instance={}", report.status().instance);
    if let Some(address) = &args.metrics {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Failure::new(format!("cannot serve metrics on {address}: {error}"), "another --metrics")
        })?;
        ready.push_str(&format!(" metrics={}", listener.local_addr()?));
        let serve = purlin_pipelines::serve_metrics(listener, name.clone(), report.clone());
        drop(spawn::spawn("connect-metrics", serve));
    }
    let line = StatusLine::new();
    let started = Instant::now();
    let mut ready = Some(ready);
    let mut running = pin!(runner.run());
    let mut ticks = tokio::time::interval(DRAW_EVERY);
    let result = loop {
        tokio::select! {
            result = &mut running => break result.map_err(Failure::from),
            () = interrupts.wait(2) => {
                break Err(Failure::plain("interrupted; the next run continues from the stored position"));
            }
            _ = ticks.tick() => {
                let status = report.status();
                if let Some(ready) = ready.take_if(|_| status.state == State::Running) {
                    line.suspend(|| print_notice(&ready));
                }
                line.show(&printable(&progress(&status, started)));
            }
        }
    };
    line.finish();
    if let (Some(ready), true) = (ready, result.is_ok() && args.exit_at_end) {
        print_notice(&ready);
    }
    if result.is_ok() {
        // The lag is left out, because it was measured before the last commits.
        let status = Status { lag: None, ..report.status() };
        note(&format!("{name}: {}", progress(&status, started)));
    }
    result
}

/// Formats a status, as in `running: 12 records read, 3 written (1.2 kB), 40 records/s, lag 0
/// bytes`.
fn progress(status: &Status, started: Instant) -> String {
    let counts = status.counts;
    let mut text = format!(
        "{}: {} read, {} written ({}), {:.0} records/s",
        status.state.as_str(),
        counted(counts.read as usize, "record"),
        counts.written,
        bytes_for_people(counts.written_bytes),
        counts.read as f64 / started.elapsed().as_secs_f64().max(0.001),
    );
    if counts.dead_letters > 0 {
        text.push_str(&format!(", {}", counted(counts.dead_letters as usize, "dead letter")));
    }
    if status.uncommitted > 0 {
        text.push_str(&format!(", {} uncommitted", status.uncommitted));
    }
    if let Some(lag) = status.lag {
        text.push_str(&format!(", lag {lag} {}", status.lag_unit()));
    }
    text
}
