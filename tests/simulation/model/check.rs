//! The invariant catalogue, held against every world that is reached.

use super::cases::Config;
use super::node::Life;
use super::recovery;
use super::sights::Sight;
use super::storage::{Value, index};
use super::world::World;
use purlin_base::types::invariant::{self as catalogue, Check, Invariant, LogImage};
use purlin_base::types::{NodeId, Offset};
use purlin_replication::replica::State;

pub fn note(world: &mut World, check: Check) {
    if let Err(violation) = check
        && world.violation.is_none()
    {
        world.violation = Some(violation);
    }
}

fn image(world: &World, id: NodeId) -> LogImage<'_, Value> {
    let node = world.node(id);
    let high_watermark = node.replica().map_or(Offset::ZERO, State::high_watermark);
    LogImage { node: id, start: Offset::ZERO, records: &node.storage.records, high_watermark }
}

/// Whether records may be lost by the rules: then only the rest of the catalogue holds.
fn may_lose(world: &World, config: &Config) -> bool {
    world.promises.is_loss_accepted
        || (config.write_caching && usize::from(world.spent.crashes) >= world.newest().insync_min)
}

/// Whether this node's disk has been damaged. What it lacks is then the other replicas' affair.
fn is_corrupt(world: &World, id: NodeId) -> bool {
    world.spent.is_corrupt && world.spent.bad_node == Some(id)
}

/// A leader shows a new high watermark: what is below it counts as read and acknowledged.
pub fn committed(world: &mut World, id: NodeId, high_watermark: Offset) {
    let node = world.node(id);
    if node.replica().is_none_or(|replica| replica.leader().is_none()) {
        return;
    }
    let upto = index(high_watermark).min(node.storage.records.len());
    let shown: Vec<Value> = node.storage.records[..upto].iter().map(|(_, value)| *value).collect();
    let mut result = Ok(());
    for (offset, before) in world.promises.committed.iter().enumerate().take(shown.len()) {
        let at = Offset(i64::try_from(offset).expect("small"));
        result = result.and(catalogue::consistent_read(at, before, shown.get(offset)));
    }
    if !world.promises.is_loss_accepted {
        note(world, result);
        if shown.len() > world.promises.committed.len() {
            world.promises.committed = shown;
        }
    } else {
        world.promises.committed = shown;
    }
}

/// A follower is about to cut what it may have known as committed.
pub fn truncation(world: &mut World, id: NodeId, to: Offset, unclean: bool) {
    let held = world.node(id).storage.records.len();
    let check = catalogue::check(
        Invariant::LeaderCompleteness,
        !unclean
            || world.promises.is_loss_accepted
            || !world.promises.lossy.is_empty()
            || held == 0,
        || format!("node {id} cuts its log to {to}, below its high watermark"),
    );
    note(world, check);
}

/// Holds the whole catalogue against the world.
pub fn look(world: &mut World, config: &Config) {
    relearn(world);
    excuse_unconfirmed_stop(world, config);
    let check = all(world, config);
    note(world, check);
    for at in 0..world.nodes.len() {
        let node = &world.nodes[at];
        let Some(leader) = node.replica().and_then(State::leader) else { continue };
        let check = world.leaders.note(leader.epoch(), node.id);
        note(world, check);
    }
    let image = world.images.last().expect("the topic exists");
    let partition = &image.partition;
    let commits = world.promises.committed.len();
    world.seen.note(Sight::TwoCommits, commits > 1);
    world.seen.note(Sight::Failover, commits > 0 && partition.leader_epoch.0 > 0);
    let retains = partition.isr.len() >= image.insync_min && !partition.elr.is_empty();
    world.seen.note(Sight::Retained, retains);
}

/// A node whose stop has timed out can be handed a partition as it ends. That is a failover, and what
/// it cuts is saved outside this model.
fn excuse_unconfirmed_stop(world: &mut World, config: &Config) {
    let is_gone = |id| world.node(id).life == Life::Down && world.spent.overdue.contains(&id);
    if world.partition().leader.is_some_and(is_gone) && world.has_quorum(config) {
        world.promises.acknowledged.clear();
    }
}

/// A lossy replica that has everything committed again is as good as any.
fn relearn(world: &mut World) {
    let whole = |world: &World, id: NodeId| {
        let log = image(world, id);
        catalogue::leader_completeness(&world.promises.committed, &log).is_ok()
    };
    let healed: Vec<NodeId> = world
        .promises
        .lossy
        .iter()
        .copied()
        .filter(|id| world.node(*id).is_registered() && whole(world, *id))
        .collect();
    for id in healed {
        world.promises.lossy.remove(&id);
    }
}

fn all(world: &World, config: &Config) -> Check {
    let controller = world.newest().for_catalogue();
    let fenced = |id: NodeId| world.newest().unfenced(id).is_none();
    catalogue::valid_controller_state(controller, fenced)?;
    let retains = controller.isr.len() >= controller.insync_min && !controller.elr.is_empty();
    catalogue::check(Invariant::ValidControllerState, !retains || world.spent.stops > 0, || {
        format!("a replica is retained although none has stopped: {controller:?}")
    })?;
    if keeps_eligibility(world, config) {
        catalogue::min_isr_recovery_quorum(controller)?;
    }
    acknowledged(world)?;
    recovery::resumes(world)?;
    if !may_lose(world, config) {
        completeness(world, config)?;
        let lossy = world
            .promises
            .lossy
            .iter()
            .copied()
            .filter(|id| world.node(*id).is_registered())
            .collect();
        catalogue::unclean_exclusion(&lossy, controller)?;
    }
    let nodes = &world.nodes;
    for (at, a) in nodes.iter().enumerate() {
        for b in &nodes[at + 1..] {
            if !may_lose(world, config) {
                catalogue::log_matching(&image(world, a.id), &image(world, b.id))?;
            }
        }
    }
    leaders(world, config)
}

/// Whether nothing has taken a replica out of the ELR before its time.
pub fn keeps_eligibility(world: &World, config: &Config) -> bool {
    let promises = &world.promises;
    !(promises.is_loss_accepted || promises.has_excluded || config.write_caching)
        && world.spent.failures == 0
}

/// No planned change of leader loses a record that was acknowledged with `acks=1`.
fn acknowledged(world: &World) -> Check {
    let leader = world.partition().leader.map(|id| world.node(id));
    let Some(leader) = leader.filter(|node| node.life == Life::Open) else { return Ok(()) };
    let lost = world.promises.acknowledged.iter().find(|value| !leader.storage.contains(**value));
    catalogue::check(Invariant::DurableAcknowledgement, lost.is_none(), || {
        format!("nothing has failed, but leader {} lacks the acknowledged {lost:?}", leader.id)
    })
}

fn completeness(world: &World, config: &Config) -> Check {
    let partition = world.partition();
    for id in partition.isr.iter().chain(&partition.elr).filter(|id| !is_corrupt(world, **id)) {
        let node = world.node(*id);
        if !config.write_caching {
            // What it would have after a power cut now.
            let log = image(world, *id);
            let durable =
                LogImage { records: &node.storage.records[..node.storage.flushed], ..log };
            catalogue::leader_candidate_completeness(&world.promises.committed, &durable)?;
        } else if node.is_registered() {
            catalogue::leader_candidate_completeness(
                &world.promises.committed,
                &image(world, *id),
            )?;
        }
    }
    // What a leader lost that is not up again is found when it is.
    if let Some(leader) = partition.leader
        && (world.node(leader).is_registered()
            || !(config.write_caching || is_corrupt(world, leader)))
    {
        catalogue::leader_completeness(&world.promises.committed, &image(world, leader))?;
    }
    // With a minimum of one, the damaged disk may have had the only copy.
    if world.spent.is_corrupt && world.newest().insync_min == 1 {
        return Ok(());
    }
    let logs: Vec<LogImage<'_, Value>> =
        world.nodes.iter().map(|node| image(world, node.id)).collect();
    catalogue::no_committed_record_lost_globally(&world.promises.committed, &logs)
}

fn leaders(world: &World, config: &Config) -> Check {
    let partition = world.partition();
    let controller = world.newest().for_catalogue();
    for node in &world.nodes {
        let Some(replica) = node.replica() else { continue };
        let view = replica.log();
        catalogue::offset_order(view.start, view.start, replica.high_watermark(), view.end)?;
        let Some(leader) = replica.leader() else { continue };
        if leader.epoch() != partition.leader_epoch {
            continue;
        }
        let mut maximal = leader.isr_maximal();
        maximal.extend(replica.retained());
        catalogue::replication_quorum_superset(node.id, leader.isr(), &maximal, controller)?;
        if !config.write_caching && !world.promises.is_loss_accepted {
            let intact = maximal.iter().filter(|id| !is_corrupt(world, **id));
            let flushed = intact.map(|id| (*id, world.node(*id).storage.view().flushed));
            catalogue::valid_high_watermark(node.id, replica.high_watermark(), flushed)?;
        }
    }
    Ok(())
}
