//! `purlin cluster health --watch`: repeats the health check, and prints each change.

use super::health::{HealthArgs, as_text, assess};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_client_core::Cluster;
use purlin_client_core::admin::health::Health;
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::output::Format;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Checks until interrupted, or with `--until-healthy` until the cluster is healthy.
pub(super) async fn run(args: &HealthArgs) -> Result<(), Failure> {
    let mut interrupts = Interrupts::listen()?;
    tokio::select! {
        result = print_changes(args) => result,
        () = interrupts.wait(1) => match args.until_healthy {
            true => Err(Failure::plain("interrupted before the cluster was healthy")),
            false => Ok(()),
        },
    }
}

async fn print_changes(args: &HealthArgs) -> Result<(), Failure> {
    let output = &args.cluster.output;
    let mut cluster = None;
    let mut last_printed = String::new();
    loop {
        let (mut report, text, healthy) = match check(args, &mut cluster).await {
            Ok(health) => (json!(health), as_text(&health), health.healthy),
            Err(Failure::Failed { cause, .. }) => {
                let text = format!("unreachable: {cause}\n");
                (
                    json!({ "healthy": false, "status": "unreachable", "reasons": [cause] }),
                    text,
                    false,
                )
            }
            Err(usage_error) => return Err(usage_error),
        };
        let current =
            if output.format == Format::Table { text.clone() } else { report.to_string() };
        if current != last_printed {
            let now = jiff::Timestamp::from_millisecond(SystemClock.now().0).unwrap_or_default();
            let time = format!("{now:.0}");
            report["time"] = json!(time);
            output.one(&report, |_| Ok(format!("{time} {text}")))?;
            last_printed = current;
        }
        if healthy && args.until_healthy {
            return Ok(());
        }
        tokio::time::sleep(args.interval).await;
    }
}

/// Runs one check. `cached` holds the connections between checks, and is cleared after a failure.
async fn check(args: &HealthArgs, cached: &mut Option<Arc<Cluster>>) -> Result<Health, Failure> {
    let cluster = match cached.take() {
        Some(cluster) => cluster,
        None => args.cluster.connect.first_responding_cluster().await?,
    };
    let (health, _) = assess(&cluster).await?;
    *cached = Some(cluster);
    Ok(health)
}

/// Parses `--interval`.
pub(crate) fn interval(text: &str) -> Result<Duration, &'static str> {
    let seconds = purlin_terminal::units::fractional_seconds(text).ok();
    let seconds = seconds.filter(|seconds| (0.1..=86_400.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("write seconds, from 0.1 to 86400")
}
