//! `purlin quorum`: the members of the metadata quorum, which of them vote, and which one leads.

use super::confirm::{self, Confirm};
use purlin_admin_api::health::QuorumView;
use purlin_admin_api::quorum::{ControllerMove, ControllerOutcome, MoveOutcome, VoteMove};
use purlin_admin_api::risks;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_base::types::version::Feature;
use purlin_client_core::Admin;
use purlin_client_core::admin::health::is_superseded;
use purlin_client_core::admin::{ConfigChange, QuorumInfo, Resource};
use purlin_settings::broker::METADATA_VOTERS_TARGET;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use purlin_terminal::text::counted;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the controller may take to describe the quorum.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the quorum may take to reach its new size.
const RESIZE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The command that errors suggest for checking whether a change was made.
const SHOW_COMMAND: &str = "purlin quorum";
const VOTER: &str = "voter";
const LEARNER: &str = "learner";

/// Flags of `quorum`.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  \
    purlin quorum\n  \
    purlin quorum set-voters 5\n  \
    purlin quorum move-vote --from 3 --to 6\n  \
    purlin quorum move-controller --to 2"
)]
pub(super) struct QuorumArgs {
    #[command(subcommand)]
    command: Option<QuorumCommand>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, clap::Subcommand)]
enum QuorumCommand {
    /// Set how many nodes vote, and wait for the change
    #[command(after_help = "Examples:\n  \
        purlin quorum set-voters 5  # survives the loss of two voters\n  \
        purlin quorum set-voters 3 --yes")]
    SetVoters(SetVotersArgs),
    /// Give a voter's vote to a learner, and wait for the change
    #[command(after_help = "Examples:\n  \
        purlin quorum move-vote --from 3 --to 6\n  \
        purlin quorum move-vote --from 3 --to 6 --dry-run")]
    MoveVote(MoveVoteArgs),
    /// Hand the controller's role to another voter, and wait for the change
    #[command(after_help = "Examples:\n  \
        purlin quorum move-controller\n  \
        purlin quorum move-controller --to 2 --dry-run")]
    MoveController(MoveControllerArgs),
}

#[derive(Debug, clap::Args)]
struct MoveControllerArgs {
    /// The voter that takes over; without it, the controller chooses one
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    to: Option<i32>,
    /// Check the change, and do not make it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, clap::Args)]
struct MoveVoteArgs {
    /// The voter that becomes a learner
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    from: i32,
    /// The learner that becomes a voter
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    to: i32,
    /// Check the change, and do not make it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, clap::Args)]
struct SetVotersArgs {
    /// 1, 3 or 5
    #[arg(value_name = "COUNT", value_parser = voter_count)]
    count: usize,
    /// Check the change, and do not make it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn voter_count(text: &str) -> Result<usize, String> {
    let count = text.parse().ok().filter(|_| METADATA_VOTERS_TARGET.row.check(text).is_ok());
    count.ok_or_else(|| "write 1, 3 or 5".to_owned())
}

pub(super) fn run(args: QuorumArgs) -> Result<(), Failure> {
    match args.command {
        None => block_on(show(args.cluster)),
        Some(QuorumCommand::SetVoters(args)) => block_on(set_voters(args)),
        Some(QuorumCommand::MoveVote(args)) => block_on(move_vote(args)),
        Some(QuorumCommand::MoveController(args)) => block_on(move_controller(args)),
    }
}

/// The metadata quorum. A field is `None` if no node could report it.
#[derive(Debug, Serialize)]
struct Quorum {
    controller: Option<NodeId>,
    term: Option<i32>,
    /// The configured number of voters.
    voters_target: Option<usize>,
    nodes: Vec<Member>,
}

/// One node's row in the output.
#[derive(Debug, Serialize)]
struct Member {
    node: NodeId,
    /// `voter` or `learner`.
    role: Option<&'static str>,
    rack: Option<String>,
    /// Whether it responds to this command.
    reachable: bool,
    /// One more than the index of its last metadata entry.
    log_end: Option<i64>,
    /// How many metadata entries it is behind the controller.
    lag: Option<i64>,
    /// How long ago the controller heard from it.
    last_contact_ms: Option<i64>,
}

/// The responses from which the state of the quorum is assembled.
struct Responses {
    /// The rack of each registered node.
    racks: BTreeMap<NodeId, Option<String>>,
    /// The view of the quorum from each node that responds. It is `None` for Apache Kafka's
    /// brokers.
    views: BTreeMap<NodeId, Option<QuorumView>>,
    /// The controller's description of the quorum.
    description: Option<QuorumInfo>,
}

impl Responses {
    async fn gather(admin: &Admin) -> Result<Self, Failure> {
        // The result of `all_topics` is not needed. The client may have reached a read-only node
        // that is cut off from the quorum, and this Metadata request makes it switch to a node that
        // has the quorum, if there is one. The requests below then get current responses.
        admin.all_topics().await?;
        let brokers = admin.describe_cluster().await?.brokers;
        let mut requested = brokers.clone();
        // A fenced node is skipped if a live node has taken over its address and would respond in
        // its place, which would make the fenced node seem reachable.
        requested.retain(|broker| !is_superseded(broker, &brokers));
        let describing = timeout(DESCRIBE_TIMEOUT, admin.describe_quorum());
        let (description, reports) = tokio::join!(describing, admin.nodes().reports(&requested));
        let description = match description {
            Ok(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(error.into());
            }
            other => other.ok().and_then(Result::ok),
        };
        let racks = brokers.into_iter().map(|broker| (broker.id, broker.rack));
        let views =
            reports.into_iter().map(|(id, report)| (id, report.and_then(|report| report.quorum)));
        Ok(Self { racks: racks.collect_tree(), views: views.collect_tree(), description })
    }

    fn view_of(&self, node: NodeId) -> Option<&QuorumView> {
        self.views.get(&node)?.as_ref()
    }

    /// The controller's view, or else that of the node with the longest metadata log.
    fn best_view(&self) -> Option<&QuorumView> {
        self.views.values().flatten().max_by_key(|view| (view.is_controller, view.log_end))
    }

    /// The controller's description of the quorum, unless it is from a controller that has lost its
    /// majority. Such a node still responds, but its description may be stale.
    fn current_description(&self) -> Option<&QuorumInfo> {
        let description = self.description.as_ref()?;
        self.view_of(description.leader?)
            .is_none_or(|view| view.is_controller)
            .then_some(description)
    }

    fn roles(&self) -> BTreeMap<NodeId, Option<&'static str>> {
        let mut roles: BTreeMap<_, _> = self.racks.keys().map(|id| (*id, None)).collect_tree();
        if let Some(current_description) = self.current_description() {
            roles.extend(current_description.voters.iter().map(|member| (member.id, Some(VOTER))));
            roles.extend(
                current_description.learners.iter().map(|member| (member.id, Some(LEARNER))),
            );
        } else if let Some(view) = self.best_view() {
            roles.extend(view.voters.iter().map(|id| (*id, Some(VOTER))));
            roles.extend(view.learners.iter().map(|id| (*id, Some(LEARNER))));
        }
        roles
    }

    fn quorum(&self) -> Quorum {
        let current_description = self.current_description();
        let controller =
            current_description.and_then(|current_description| current_description.leader);
        let member_info = |id: NodeId| {
            let current_description = current_description?;
            current_description
                .voters
                .iter()
                .chain(&current_description.learners)
                .find(|member| member.id == id)
        };
        // Lag and last contact are measured against the controller's own entry, so that only its
        // clock matters.
        let controller_entry = controller.and_then(member_info);
        let behind = |controller_value: Option<i64>, value: Option<i64>| {
            Some((controller_value? - value?).max(0))
        };
        let member = |(node, role): (NodeId, Option<&'static str>)| {
            let log_end = member_info(node).and_then(|member| member.log_end);
            let heard_at_ms = member_info(node).and_then(|member| member.heard_at_ms);
            Member {
                node,
                role,
                rack: self.racks.get(&node).cloned().flatten(),
                reachable: self.views.contains_key(&node),
                log_end: log_end.or(self.view_of(node).map(|view| view.log_end.cast_signed())),
                lag: behind(
                    controller_entry.and_then(|controller_entry| controller_entry.log_end),
                    log_end,
                ),
                last_contact_ms: behind(
                    controller_entry.and_then(|controller_entry| controller_entry.heard_at_ms),
                    heard_at_ms,
                ),
            }
        };
        Quorum {
            controller,
            term: current_description.map(|current_description| current_description.term),
            voters_target: self.best_view().and_then(|view| view.voters_target),
            nodes: self.roles().into_iter().map(member).collect(),
        }
    }
}

impl Quorum {
    fn voters(&self) -> usize {
        self.nodes.iter().filter(|member| member.role == Some(VOTER)).count()
    }

    /// How many voters the quorum can have now, at most `target`. The number is odd, and a learner
    /// counts only if it is reachable.
    fn achievable_voters(&self, target: usize) -> usize {
        let eligible =
            self.nodes.iter().filter(|member| member.role == Some(VOTER) || member.reachable);
        target.min(eligible.count().saturating_sub(1) | 1)
    }
}

async fn show(args: ClusterArgs) -> Result<(), Failure> {
    let admin = args.admin().await?;
    let quorum = Responses::gather(&admin).await?.quorum();
    args.output.one(&quorum, as_text)
}

fn as_text(quorum: &Quorum) -> Result<String, Failure> {
    let headline = match quorum.controller.zip(quorum.term) {
        Some((node, term)) => {
            let size = size_text(quorum.voters(), quorum.voters_target);
            format!("controller {node} (term {term}), {size}")
        }
        None => "no controller responds; the roles are the last known ones".to_owned(),
    };
    let columns = ["node", "role", "rack", "reachable", "log_end", "lag", "last_contact"];
    Ok(format!("{headline}\n\n{}", table(&columns, &quorum.nodes)?))
}

fn size_text(voters: usize, target: Option<usize>) -> String {
    let present = counted(voters, VOTER);
    match target {
        Some(target) if target > voters => {
            format!("{present}, and {target} once enough nodes are up")
        }
        _ => present,
    }
}

/// The result of `quorum set-voters`.
#[derive(Serialize)]
struct VoterCountReport {
    /// The requested number of voters.
    voters_target: usize,
    /// The present number of voters.
    voters: usize,
    /// Whether the command changed the configured number.
    changed: bool,
}

async fn set_voters(args: SetVotersArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let version = admin.features().metadata_version().await?;
    version
        .require(Feature::StoredVoters, "setting the number of voters")
        .map_err(Failure::plain)?;
    let quorum = Responses::gather(&admin).await?.quorum();
    if quorum.controller.is_none() {
        let cause = "the cluster has no controller (nothing was changed)";
        return Err(Failure::new(cause, "purlin cluster health"));
    }
    let target = args.count;
    let mut voters = quorum.voters();
    if target < voters && args.dry_run {
        confirm::show_risk(risks::FEWER_VOTERS);
    } else if target < voters {
        let question = format!("Shrink the quorum from {voters} voters to {target}?");
        args.confirm.confirm_risk(risks::FEWER_VOTERS, &question)?;
    }
    let change = [ConfigChange::Set(METADATA_VOTERS_TARGET.to_string(), target.to_string())];
    let stored = admin.alter_configs(&Resource::Broker(None), &change, args.dry_run).await;
    stored.map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    let achievable_voters = quorum.achievable_voters(target);
    let text = if args.dry_run {
        let size = size_text(achievable_voters, Some(target));
        format!("the quorum would have {size}; nothing was changed")
    } else {
        voters = wait_for_voters(&admin, achievable_voters..=target).await?;
        format!("the quorum has {}", size_text(voters, Some(target)))
    };
    let changed = !args.dry_run && quorum.voters_target != Some(target);
    args.cluster.output.done(&VoterCountReport { voters_target: target, voters, changed }, &text)
}

/// Waits until the number of voters is in the `expected` range, and returns it.
async fn wait_for_voters(admin: &Admin, expected: RangeInclusive<usize>) -> Result<usize, Failure> {
    let reached = async {
        loop {
            match admin.describe_quorum().await.map(|quorum| quorum.voters.len()) {
                Ok(voters) if expected.contains(&voters) => return voters,
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    };
    timeout(RESIZE_TIMEOUT, reached).await.map_err(|_| {
        let cause = format!(
            "the number is stored, but the quorum has not reached it in {} s; the controller keeps \
             trying, and needs nodes that are up to date",
            RESIZE_TIMEOUT.as_secs()
        );
        Failure::new(cause, SHOW_COMMAND)
    })
}

/// The result of `quorum move-vote`.
#[derive(Serialize)]
struct VoteMoveReport {
    from: NodeId,
    to: NodeId,
    /// The voters after the move.
    voters: Vec<NodeId>,
    /// Whether the command moved the vote.
    changed: bool,
}

async fn move_vote(args: MoveVoteArgs) -> Result<(), Failure> {
    let from = NodeId(args.from);
    let to = NodeId(args.to);
    if from == to {
        return Err(Failure::Usage("--from and --to name the same node".to_owned()));
    }
    let admin = args.cluster.admin_to_change().await?;
    let version = admin.features().metadata_version().await?;
    version.require(Feature::StoredVoters, "moving a vote").map_err(Failure::plain)?;
    let outcome = admin.operations().move_vote(VoteMove { from, to }, args.dry_run).await;
    let outcome = outcome.map_err(|error| Failure::of_change(error, SHOW_COMMAND))?;
    let changed = !args.dry_run && matches!(outcome, Some(MoveOutcome::Moved(_)));
    let (prefix, voters) = match outcome {
        Some(MoveOutcome::Moved(voters)) if changed => {
            (format!("moved the vote of node {from} to node {to}; the voters are"), voters)
        }
        Some(MoveOutcome::Moved(voters)) => {
            ("nothing was changed; the voters would be".to_owned(), voters)
        }
        Some(MoveOutcome::Unchanged(voters)) => {
            (format!("node {to} votes already, and node {from} does not; the voters are"), voters)
        }
        Some(MoveOutcome::Refused(reason)) => return Err(Failure::plain(reason)),
        None => return Err(Failure::plain("this broker cannot move a vote; upgrade it")),
    };
    let ids: Vec<String> = voters.iter().map(NodeId::to_string).collect();
    let text = format!("{prefix} {}", ids.join(", "));
    args.cluster.output.done(&VoteMoveReport { from, to, voters, changed }, &text)
}

/// The result of `quorum move-controller`.
#[derive(Serialize)]
struct ControllerMoveReport {
    from: NodeId,
    to: NodeId,
    /// Whether the command moved the controller.
    changed: bool,
}

async fn move_controller(args: MoveControllerArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let version = admin.features().metadata_version().await?;
    version.require(Feature::LeaderTransfer, "moving the controller").map_err(Failure::plain)?;
    let request = ControllerMove { to: args.to.map(NodeId) };
    let outcome = admin.operations().move_controller(request, args.dry_run).await;
    let (from, to) = match outcome.map_err(|error| Failure::of_change(error, SHOW_COMMAND))? {
        Some(ControllerOutcome::Moved { from, to }) => (from, to),
        Some(ControllerOutcome::Unchanged(node)) => (node, node),
        Some(ControllerOutcome::Failed(reason)) => return Err(Failure::plain(reason)),
        None => return Err(Failure::plain("this broker cannot move the controller; upgrade it")),
    };
    let changed = from != to && !args.dry_run;
    let text = if from == to {
        format!("node {to} is the controller already")
    } else if changed {
        format!("moved the controller from node {from} to node {to}")
    } else {
        format!("nothing was changed; the controller would move from node {from} to node {to}")
    };
    args.cluster.output.done(&ControllerMoveReport { from, to, changed }, &text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_client_core::admin::QuorumMember;
    use serde_json::{Value, json};

    /// Node 1 describes the voters 1 to 3 and the learner 4. Nodes 3 and 4 are down, and it has
    /// never heard from node 4.
    fn responses(is_controller: bool) -> Responses {
        let view = |is_controller: bool, log_end: u64| QuorumView {
            voters: vec![NodeId(1), NodeId(2), NodeId(3)],
            learners: vec![NodeId(4)],
            is_controller,
            log_end,
            voters_target: Some(3),
        };
        let member = |id: i32, log_end: Option<i64>, heard_at_ms: Option<i64>| QuorumMember {
            id: NodeId(id),
            log_end,
            heard_at_ms,
            caught_up_at_ms: None,
        };
        let description = QuorumInfo {
            leader: Some(NodeId(1)),
            term: 7,
            high_watermark: 40,
            voters: vec![
                member(1, Some(40), Some(9_000)),
                member(2, Some(40), Some(8_950)),
                member(3, Some(31), Some(2_000)),
            ],
            learners: vec![member(4, None, None)],
        };
        Responses {
            racks: (1..=4).map(|id| (NodeId(id), Some(format!("r{id}")))).collect(),
            views: BTreeMap::from([
                (NodeId(1), Some(view(is_controller, 40))),
                (NodeId(2), Some(view(false, 39))),
            ]),
            description: Some(description),
        }
    }

    fn column(quorum: &Quorum, key: &str) -> Value {
        let rows = quorum.nodes.iter().map(|member| serde_json::to_value(member).expect("JSON"));
        Value::Array(rows.map(|row| row[key].clone()).collect())
    }

    #[test]
    fn lag_and_last_contact_are_measured_against_the_controller() {
        let quorum = responses(true).quorum();
        assert_eq!(quorum.controller, Some(NodeId(1)));
        assert_eq!(column(&quorum, "rack"), json!(["r1", "r2", "r3", "r4"]));
        assert_eq!(column(&quorum, "lag"), json!([0, 0, 9, null]));
        assert_eq!(column(&quorum, "last_contact_ms"), json!([0, 50, 7000, null]));
    }

    #[test]
    fn without_a_controller_only_what_the_nodes_know_of_themselves_is_shown() {
        let deposed = responses(false);
        let silent = Responses { description: None, ..responses(false) };
        for quorum in [deposed.quorum(), silent.quorum()] {
            assert_eq!(quorum.controller, None);
            assert_eq!(column(&quorum, "role"), json!(["voter", "voter", "voter", "learner"]));
            assert_eq!(column(&quorum, "log_end"), json!([40, 39, null, null]));
            assert_eq!(column(&quorum, "lag"), json!([null, null, null, null]));
        }
        let older = Responses { views: BTreeMap::from([(NodeId(1), None)]), ..silent };
        assert_eq!(column(&older.quorum(), "role"), json!([null, null, null, null]));
    }

    #[test]
    fn a_change_waits_only_for_the_voters_that_the_cluster_can_have() {
        let mut responses = responses(true);
        assert_eq!([1, 3, 5].map(|target| responses.quorum().achievable_voters(target)), [1, 3, 3]);
        responses.racks.insert(NodeId(5), None);
        responses.views.insert(NodeId(5), None);
        assert_eq!(responses.quorum().achievable_voters(5), 3, "node 4 is down");
        responses.views.insert(NodeId(4), None);
        assert_eq!(responses.quorum().achievable_voters(5), 5);
    }
}
