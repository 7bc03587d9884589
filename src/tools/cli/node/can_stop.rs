//! `purlin node can-stop`: checks whether some nodes can stop without harming availability.
//! `drain`, `maintenance` and `remove` use the same "stop check". The cost of a stop is the
//! availability that it would lose.

mod fallback;
mod guard;

pub(super) use guard::{ForceFlag, StopGuard};

use purlin_base::types::NodeId;
use purlin_base::types::text::{printable, shell_word};
use purlin_client_core::{Admin, Error};
use purlin_metadata::state::stop_cost::{
    Absence, StopCheckRequest, StopCheckResponse, StopCost, StopDecision, Target,
};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::StatusLine;
use purlin_terminal::units;
use std::time::{Duration, Instant};

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Flags of `node can-stop`.
#[derive(Debug, clap::Args)]
pub(crate) struct CanStopArgs {
    /// The nodes that would be down together
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..), value_delimiter = ',',
          required_unless_present = "rack")]
    nodes: Vec<i32>,
    /// Ask about every node of this rack
    #[arg(long, conflicts_with = "nodes")]
    rack: Option<String>,
    /// Wait until the answer is yes, unless waiting would not help
    #[arg(long)]
    wait: bool,
    /// Seconds after which --wait gives up, or a duration such as 1h
    #[arg(long, value_name = "SECONDS", default_value = "600", requires = "wait",
          value_parser = units::seconds::<u64>(units::ANY))]
    timeout: u64,
    /// Say yes despite an outage that no waiting avoids, as of a topic with one replica
    #[arg(long)]
    allow_unavoidable: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: CanStopArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let target = match &args.rack {
        Some(rack) => Target::Rack(rack.clone()),
        None => Target::Nodes(args.nodes.iter().copied().map(NodeId).collect()),
    };
    let timeout = Duration::from_secs(if args.wait { args.timeout } else { 0 });
    let wait_reason = |response: &StopCheckResponse| {
        let decision = response.decision(args.allow_unavoidable).ok()?;
        decision.reasons.first().filter(|_| decision.waiting_helps).cloned()
    };
    let response =
        poll(&admin, &StopCheckRequest::new(target.clone()), timeout, &wait_reason).await?;
    let decision = response.decision(args.allow_unavoidable).map_err(Failure::Usage)?;
    let printed = args.cluster.output.one(&decision, |decision| Ok(text(&target, decision)));
    if decision.can_stop {
        return printed;
    }
    // An error in printing is dropped from here on. If it were returned, a closed pipe would make
    // the command exit with 0, and a script would take the no for a yes.
    let mut cause = format!("{} cannot stop now", name(&target));
    if args.wait && decision.waiting_helps {
        cause += &format!(", after a wait of {} s", args.timeout);
    }
    let retry_command = format!("purlin node can-stop {}", target_arguments(&target));
    let next = match &decision.costs {
        None => "purlin cluster health".to_owned(),
        Some(cost) if decision.waiting_helps => {
            let flag = if args.allow_unavoidable { " --allow-unavoidable" } else { "" };
            format!("{}{retry_command} --wait{flag}", prerequisite_steps(cost))
        }
        Some(_) => format!(
            "{retry_command} --allow-unavoidable, to accept that; or stop fewer nodes at once, or add \
             nodes and replicas"
        ),
    };
    Err(Failure::new(cause, next))
}

/// The answer (yes, no or unknown) and its reasons, as the command prints them.
fn text(target: &Target, decision: &StopDecision) -> String {
    let mut text = match (decision.can_stop, &decision.costs) {
        (true, _) => format!("yes: {} can stop\n", name(target)),
        (false, Some(_)) => format!("no: {} cannot stop now\n", name(target)),
        (false, None) => format!("unknown: {} may be needed\n", name(target)),
    };
    for reason in &decision.reasons {
        text += &format!("  {reason}\n");
    }
    text
}

fn name(target: &Target) -> String {
    match target {
        Target::Rack(rack) => format!("rack {rack}"),
        Target::Nodes(ids) if ids.len() == 1 => format!("node {}", target_arguments(target)),
        Target::Nodes(_) => format!("nodes {}", target_arguments(target).replace(' ', ", ")),
    }
}

/// The target as arguments of the command.
fn target_arguments(target: &Target) -> String {
    match target {
        Target::Rack(rack) => format!("--rack {}", shell_word(rack)),
        Target::Nodes(ids) => ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
    }
}

/// What the operator must do before `--wait` can succeed, each step followed by a semicolon.
fn prerequisite_steps(cost: &StopCost) -> String {
    let mut prerequisite_steps: Vec<String> = Vec::new();
    for (node, absence) in cost.waits_for() {
        let step = match absence {
            Absence::Down => format!("start node {node}; "),
            Absence::Maintenance => format!("end the maintenance of node {node}; "),
            _ => continue,
        };
        if !prerequisite_steps.contains(&step) {
            prerequisite_steps.push(step);
        }
    }
    prerequisite_steps.concat()
}

/// Runs the stop check once. If the node does not support it, the command computes the result.
pub(super) async fn query(
    admin: &Admin,
    request: &StopCheckRequest,
) -> Result<StopCheckResponse, Error> {
    let Some(json) = admin.nodes().stop_check(request).await? else {
        return fallback::response(admin, request).await;
    };
    Ok(serde_json::from_slice(&json).unwrap_or_else(|error| {
        StopCheckResponse::Unknown(format!(
            "cannot read the node's answer ({error}); upgrade this tool"
        ))
    }))
}

/// Repeats the stop check until `wait_reason` returns `None` for the response, or `timeout` passes.
async fn poll(
    admin: &Admin,
    request: &StopCheckRequest,
    timeout: Duration,
    wait_reason: &dyn Fn(&StopCheckResponse) -> Option<String>,
) -> Result<StopCheckResponse, Error> {
    let line = StatusLine::new();
    let started_at = Instant::now();
    loop {
        let outcome = query(admin, request).await;
        let reason = match &outcome {
            Ok(response) => wait_reason(response),
            // A retriable error is waited out, because the node that was asked may be restarting.
            Err(error) => error.is_retriable().then(|| error.to_string()),
        };
        let Some(reason) = reason.filter(|_| started_at.elapsed() < timeout) else {
            line.finish();
            return outcome;
        };
        line.show(&printable(&reason));
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
