//! `purlin cluster slow`: lists the slowest recent requests of all nodes, and what they waited for.

use crate::inspect::{self, figure, name_cell, time_cell};
use clap::builder::PossibleValuesParser;
use purlin_admin_api::slow::{self, Request, Stage};
use purlin_admin_api::span;
use purlin_client_core::admin::inspect::{
    Cause, SLOW_REQUESTS_MAX, cause_of, causes, client_name, longest_stage,
};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;
use purlin_terminal::text::counted;
use serde::Serialize;
use serde_json::json;

/// The most causes in the summary.
const CAUSES_MAX: usize = 5;

/// Flags of `cluster slow`.
#[derive(Debug, clap::Args)]
pub(crate) struct SlowArgs {
    /// How far to look back; up to 1h
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = inspect::window(slow::WINDOW_MS_MAX))]
    last: u64,
    /// Only requests that were slow for this topic
    #[arg(short = 't', long)]
    topic: Option<String>,
    /// Only requests with this client.id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only requests that spent most time in one of these stages
    #[arg(long, value_name = "STAGE,…", value_delimiter = ',', value_parser = PossibleValuesParser::new(Stage::ALL.map(Stage::name)))]
    stage: Vec<String>,
    /// The most requests to list; the summary also counts the others
    #[arg(long, value_name = "N", default_value = "20", value_parser = inspect::limit(SLOW_REQUESTS_MAX))]
    limit: usize,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// One request, as it is printed.
#[derive(Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    request: &'a Request,
    cause: String,
}

pub(super) async fn run(args: SlowArgs) -> Result<(), Failure> {
    let SlowArgs { last: window_ms, topic, client_id, stage: stages, limit, cluster } = args;
    let admin = cluster.admin().await?;
    if let Some(topic) = &topic {
        // A mistyped name must not pass for a topic without slow requests.
        admin.topic(topic).await?;
    }
    let query = slow::Query { window_ms, topic, client_id, limit: SLOW_REQUESTS_MAX };
    let mut gathered = admin.inspect().slow(&query).await?;
    if !stages.is_empty() {
        let is_wanted = |stage: Stage| stages.iter().any(|name| name == stage.name());
        gathered.value.requests.retain(|request| longest_stage(request).is_some_and(is_wanted));
    }
    let requests = &gathered.value.requests;
    let causes = causes(requests);
    let rows: Vec<Row<'_>> = requests
        .iter()
        .take(limit)
        .map(|request| Row { request, cause: cause_of(request) })
        .collect();
    let document = json!({
        "window_ms": window_ms,
        "requests": rows,
        "causes": causes,
        "missing": gathered.missing,
    });
    inspect::print(&cluster.output, &document, &rows, || {
        let window = span::rounded(window_ms as i64);
        if rows.is_empty() {
            let place =
                if gathered.missing.is_empty() { "" } else { " on the nodes that responded" };
            return Ok(format!("no slow requests in the last {window}{place}\n"));
        }
        Ok(format!("{}\n{}", as_table(&rows)?, summary(&causes, &window)))
    })?;
    inspect::require_complete(gathered.incomplete())
}

/// Stages in which no request spent a millisecond get no column.
fn as_table(rows: &[Row<'_>]) -> Result<String, Failure> {
    let time_in = |row: &Row<'_>, stage: &Stage| row.request.stages.get(stage).copied();
    let mut stages = Stage::ALL.to_vec();
    stages.retain(|stage| rows.iter().any(|row| time_in(row, stage) >= Some(1.0)));
    let mut columns = vec!["time", "node", "request", "client id", "partition", "total ms"];
    columns.extend(stages.iter().map(|stage| stage.name()));
    columns.extend(["waited for", "error"]);
    let cells = |row: &Row<'_>| {
        let request = row.request;
        let place = match (&request.topic, request.partition) {
            (Some(topic), Some(partition)) => format!("{}-{partition}", name_cell(topic)),
            (topic, _) => name_cell(topic.as_deref().unwrap_or_default()),
        };
        let mut cells = vec![
            time_cell(request.time),
            request.node.to_string(),
            request.api.clone(),
            name_cell(client_name(&request.client)),
            place,
            figure(request.total_ms),
        ];
        cells.extend(stages.iter().map(|stage| figure(time_in(row, stage).unwrap_or(0.0))));
        cells.extend([row.cause.clone(), request.error.clone().unwrap_or_default()]);
        cells
    };
    inspect::text_table(&columns, rows.iter().map(cells).collect())
}

fn summary(causes: &[Cause], window: &str) -> String {
    let total = counted(causes.iter().map(|cause| cause.requests).sum(), "slow request");
    let mut text = format!("Of the {total} that the nodes kept from the last {window}:\n");
    for Cause { cause, requests, slowest_ms, .. } in causes.iter().take(CAUSES_MAX) {
        let cause = printable(cause);
        text.push_str(&format!("  {requests} waited for {cause}, up to {slowest_ms:.0} ms\n"));
    }
    let others: usize = causes.iter().skip(CAUSES_MAX).map(|cause| cause.requests).sum();
    if others > 0 {
        text.push_str(&format!("  {others} had other causes, which -o json lists\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_accounts_for_every_request() {
        let cause = Cause { cause: "x".to_owned(), requests: 2, slowest_ms: 30.0, total_ms: 50.0 };
        let causes = vec![cause; CAUSES_MAX + 2];
        assert!(summary(&causes, "1 min").contains("\n  4 had other causes"));
        assert!(!summary(&causes[..CAUSES_MAX], "1 min").contains("other causes"));
    }
}
