//! The shell around `replica::step`: roles from the metadata, fetches and ISR changes.

use super::cases::Config;
use super::node::Life;
use super::planned::{self, Request};
use super::sights::Sight;
use super::storage::{Storage, index};
use super::world::{Alter, FetchPayload, Image, Message, PARTITION, TOPIC, World};
use super::{check, recovery};
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_metadata::state::{AlterPartitions, Command, IsrChange, LeaderRecoveryState, Response};
use purlin_replication::replica::fast_path::{self, CommitInput, Extension, Tally, TallyOutcome};
use purlin_replication::replica::{self, Effect, FetchClaim, FetchValidation, Input, Settings};

/// What the node makes of the metadata that it has applied.
pub fn learn(world: &mut World, config: &Config, id: NodeId) {
    settle(world, id);
    let image = world.image_of(id);
    let node = world.node_mut(id);
    // A process acts on nothing that was decided before it registered: in an old epoch it could
    // lead once more, over a log that has lost records of that very epoch.
    if !node.is_registered() || image.registration(id) != Some(node.broker_epoch) {
        return;
    }
    let is_rolled_back = node.life == Life::Registered && node.open(&image);
    world.seen.note(Sight::RollbackNoticed, is_rolled_back);
    let node = world.node_mut(id);
    if !image.partition.replicas.contains(&id) {
        node.process.replica = None;
        node.process.tally = None;
        node.process.proposal = None;
        node.process.handover = Default::default();
        node.process.provenance = Default::default();
        node.storage = Storage::default();
        node.limit_checkpoint();
        world.promises.lossy.remove(&id);
    } else if !node.process.has_stepped_aside {
        configure(world, config, &image, id);
        assign(world, &image, id);
    }
}

fn configure(world: &mut World, config: &Config, image: &Image, id: NodeId) {
    let settings = Settings {
        min_insync_replicas: image.insync_min,
        write_caching: config.write_caching,
        ..Settings::default()
    };
    let node = world.node_mut(id);
    let open =
        || replica::State::new(id, settings, node.storage.view(), node.checkpoint.high_watermark);
    if node.process.replica.get_or_insert_with(open).settings() != settings {
        step(world, id, Input::Configured(settings));
    }
}

/// The steps of `Reconciler::assign`.
fn assign(world: &mut World, image: &Image, id: NodeId) {
    let partition = &image.partition;
    let epoch = partition.leader_epoch;
    review_departures(world, id);
    let node = world.node_mut(id);
    let is_replicated = partition.replicas.len() > 1;
    if let Some(replica) =
        node.process.replica.as_mut().filter(|_| is_replicated && partition.leader == Some(id))
    {
        let recorded = image.topic().bounds(PARTITION).commit;
        let log = &node.storage;
        let end_of = |last| log.end_of(last);
        replica
            .set_barrier(replica::unrecorded(epoch, recorded, end_of, |end| log.epoch_before(end)));
    }
    let input = match partition.leader {
        Some(leader) if leader == id => Input::Lead {
            epoch,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.iter().map(|id| (*id, image.unfenced(*id))).collect(),
            isr: partition.isr.iter().copied().collect(),
            elr: partition.elr.iter().copied().collect(),
            now_ms: world.now_ms(),
        },
        Some(leader) => Input::Follow { leader, epoch },
        None => Input::BecomeIdle { epoch },
    };
    step(world, id, input);
    let node = world.node_mut(id);
    if partition.isr.contains(&id) {
        node.process.provenance.note_in_sync();
        node.store_provenance();
    }
    let leads = node.process.replica.as_ref().and_then(replica::State::leader);
    node.process.proposal.take_if(|proposal| {
        leads.is_none_or(|leader| {
            leader.epoch() != proposal.leader_epoch
                || leader.partition_epoch() > proposal.partition_epoch
        })
    });
}

pub fn review_departures(world: &mut World, id: NodeId) {
    let image = world.image_of(id);
    let process = &mut world.node_mut(id).process;
    if process.replica.is_some() {
        let is_in_minority =
            process.departures.observe_partition(&image.state, id, image.topic(), PARTITION);
        process.handover.set_in_minority(is_in_minority);
    }
}

fn claim(world: &World, id: NodeId) -> Option<FetchClaim> {
    let node = world.node(id);
    let follower = node.replica()?.follower()?;
    Some(FetchClaim {
        follower: id,
        broker_epoch: node.broker_epoch,
        leader_epoch: follower.epoch(),
        end: node.storage.end(),
        last_epoch: node.storage.latest_epoch(),
    })
}

pub fn fetch(world: &mut World, id: NodeId) {
    let node = world.node(id);
    let to = node.replica().and_then(replica::State::follower).expect("a follower").leader();
    let flushed = node.storage.view().flushed;
    let claim = claim(world, id).expect("a follower");
    world.network.push(Message::Fetch { to, claim, flushed });
}

pub fn deliver(world: &mut World, config: &Config, message: Message) {
    match message {
        Message::Fetch { to, claim, flushed } => fetched(world, to, claim, flushed),
        Message::Report { to, claim, flushed } => {
            let FetchClaim { follower, broker_epoch, leader_epoch, end, .. } = claim;
            let now_ms = world.now_ms();
            let report =
                Input::Reported { follower, leader_epoch, broker_epoch, end, flushed, now_ms };
            step(world, to, report);
        }
        Message::FetchReply { to, incarnation, epoch, fetch_offset, reply } => {
            if world.node(to).incarnation == incarnation {
                on_response(world, to, epoch, fetch_offset, &reply);
            }
        }
        Message::Alter(alter) => planned::submit(world, Request::Alter(alter)),
        Message::Refused { to, call, partition_epoch } => {
            if world.node(to).call == call {
                world.node_mut(to).process.proposal = None;
                step(world, to, Input::IsrRefused { partition_epoch });
            }
        }
        // Every wait is counted from zero.
        Message::Logs(reports) => world.recovery.report(0, &world.metadata, reports),
        Message::Elect(decision) => recovery::elect(world, config, decision),
    }
}

/// A fetch reaches a node that may lead.
fn fetched(world: &mut World, to: NodeId, claim: FetchClaim, flushed: Offset) {
    let now_ms = world.now_ms();
    let is_tallied = tally(world, to, CommitInput::Fetched { claim, flushed, now_ms });
    let node = world.node(to);
    let Some(replica) = node.replica() else { return };
    let validation = match is_tallied {
        true => FetchValidation::Serve,
        false => replica.validate_fetch(&claim, node.storage.epoch_end(claim.last_epoch)),
    };
    let payload = match validation {
        FetchValidation::Serve => {
            let FetchClaim { follower, broker_epoch, leader_epoch, end, .. } = claim;
            let input =
                Input::Fetched { follower, leader_epoch, broker_epoch, end, flushed, now_ms };
            if !is_tallied {
                step(world, to, input);
            }
            let node = world.node(to);
            let Some(replica) = node.replica() else { return };
            let from = index(end).min(node.storage.records.len());
            let records = node.storage.records[from..].to_vec();
            FetchPayload::Records { high_watermark: replica.high_watermark(), records }
        }
        FetchValidation::Diverging { epoch, end } => FetchPayload::Diverging { epoch, end },
        FetchValidation::OutOfRange => {
            let view = node.storage.view();
            FetchPayload::OutOfRange { start: view.start, end: view.end }
        }
        // An error changes nothing at the follower; it asks again.
        _ => return,
    };
    let incarnation = world.node(claim.follower).incarnation;
    world.network.push(Message::FetchReply {
        to: claim.follower,
        incarnation,
        epoch: claim.leader_epoch,
        fetch_offset: claim.end,
        reply: payload,
    });
}

/// A leader's answer reaches a follower.
fn on_response(
    world: &mut World,
    to: NodeId,
    epoch: LeaderEpoch,
    fetch_offset: Offset,
    payload: &FetchPayload,
) {
    let node = world.node(to);
    let Some(replica) = node.replica() else { return };
    if let FetchPayload::Records { high_watermark, records } = payload
        && fast_path::can_extend(replica, epoch, fetch_offset, Offset::ZERO)
    {
        let storage = &mut world.node_mut(to).storage;
        records.iter().for_each(|(epoch, value)| storage.append(*epoch, *value));
        let (end, high_watermark) = (storage.end(), *high_watermark);
        let extension = Extension { end, flushed: None, high_watermark };
        return run(world, to, &[], |replica, effects| {
            fast_path::extend(replica, extension, effects)
        });
    }
    let reply = payload.reply(&node.storage);
    let records = match payload {
        FetchPayload::Records { records, .. } => records.clone(),
        _ => Vec::new(),
    };
    step_with(
        world,
        to,
        Input::FetchResponded { leader_epoch: epoch, fetch_offset, reply },
        &records,
    );
}

pub fn propose(world: &mut World, from: NodeId, proposal: replica::IsrProposal) {
    let node = world.node_mut(from);
    node.process.proposal = Some(proposal.clone());
    node.call += 1;
    let alter = Alter { from, call: node.call, broker_epoch: node.broker_epoch, proposal };
    world.network.push(Message::Alter(alter));
}

impl Alter {
    pub fn command(&self) -> Option<Command> {
        let Self { from, broker_epoch, proposal, .. } = self;
        let own = |id: NodeId| (id == *from).then_some(*broker_epoch);
        let members = proposal.isr.iter().map(|(id, epoch)| Some((*id, epoch.or(own(*id))?)));
        Some(Command::AlterPartitions(AlterPartitions {
            node_id: *from,
            broker_epoch: *broker_epoch,
            changes: vec![IsrChange {
                topic_id: TOPIC,
                partition: PARTITION,
                leader_epoch: proposal.leader_epoch,
                partition_epoch: proposal.partition_epoch,
                isr: members.collect::<Option<_>>()?,
                lost: proposal.lost.clone(),
                recovery: LeaderRecoveryState::Recovered,
            }],
        }))
    }

    /// The response goes to the process that asked, if it still lives.
    pub fn respond(&self, world: &mut World, response: &Response) {
        let Response::AlterPartitions(results) = response else {
            panic!("another answer than asked for: {response:?}");
        };
        let Self { from, call, broker_epoch, proposal } = self;
        if !proposal.lost.is_empty() {
            let is_release = proposal.isr.len() >= world.newest().insync_min;
            world.promises.has_excluded |= !is_release;
            world.seen.note(Sight::Released, is_release && results[0].is_ok());
        }
        let node = world.node(*from);
        let refused = results[0].as_ref().is_err_and(|refusal| refusal.kind.settles_isr_change());
        if refused && node.is_registered() && node.broker_epoch == *broker_epoch {
            let partition_epoch = proposal.partition_epoch;
            world.network.push(Message::Refused { to: *from, call: *call, partition_epoch });
        }
    }
}

pub fn step(world: &mut World, id: NodeId, input: Input) {
    step_with(world, id, input, &[]);
}

/// Feeds the replica, and carries out what it says, as `purlin_replication::partition` does.
fn step_with(world: &mut World, id: NodeId, input: Input, records: &[(LeaderEpoch, u8)]) {
    settle(world, id);
    run(world, id, records, |replica, effects| *effects = replica::step(replica, input));
}

fn run(
    world: &mut World,
    id: NodeId,
    records: &[(LeaderEpoch, u8)],
    rule: impl FnOnce(&mut replica::State, &mut Vec<Effect>),
) {
    let node = world.node_mut(id);
    let Some(replica) = node.process.replica.as_mut() else { return };
    let mut effects = Vec::new();
    rule(replica, &mut effects);
    let is_current = node.storage.latest_epoch() <= replica.leader_epoch();
    node.process.tally = Tally::of(replica).filter(|_| is_current);
    for effect in effects {
        carry_out(world, id, effect, records);
    }
}

/// The short path of a leader. Returns false if `news` needs the general one.
pub fn tally(world: &mut World, id: NodeId, news: CommitInput) -> bool {
    let Some(tally) = &mut world.node_mut(id).process.tally else { return false };
    match tally.hold(news) {
        TallyOutcome::Held => {}
        TallyOutcome::NeedsSlowPath => return false,
        TallyOutcome::Due => {
            let has_waited = tally.has_fetches();
            tally.add(news);
            settle(world, id);
            world.seen.note(Sight::TallyOutcome, has_waited);
        }
    }
    true
}

/// Gives a leader what its tally holds.
pub fn settle(world: &mut World, id: NodeId) {
    let process = &mut world.node_mut(id).process;
    let known = process.replica.as_ref().map(|replica| replica.log().flushed);
    let has_news = |tally: &mut Tally| tally.has_fetches() || Some(tally.flushed()) != known;
    let Some(mut tally) = process.tally.take_if(has_news) else { return };
    let flushed = Some(tally.flushed());
    run(world, id, &[], |replica, effects| {
        fast_path::settle(replica, Some(&mut tally), flushed, effects);
    });
}

fn carry_out(world: &mut World, id: NodeId, effect: Effect, records: &[(LeaderEpoch, u8)]) {
    match effect {
        Effect::RecordEpoch { epoch, start } => {
            world.node_mut(id).storage.assign_epoch(epoch, start);
        }
        Effect::AdvanceHighWatermark(high_watermark) => {
            check::committed(world, id, high_watermark);
        }
        Effect::ProposeIsr(proposal) => {
            propose(world, id, proposal);
        }
        Effect::AppendFetched => {
            if records.is_empty() {
                return;
            }
            let node = world.node_mut(id);
            for (epoch, value) in records {
                node.storage.append(*epoch, *value);
            }
            let end = node.storage.end();
            step(world, id, Input::Appended { end });
        }
        Effect::ReportFlushed(report) => {
            let Some(mut claim) = claim(world, id) else { return };
            claim.end = report.end;
            claim.leader_epoch = report.leader_epoch;
            let to = report.leader;
            world.network.push(Message::Report { to, claim, flushed: report.flushed });
        }
        Effect::Truncate { to, unclean } => {
            check::truncation(world, id, to, unclean);
            let node = world.node_mut(id);
            node.storage.truncate(to);
            node.limit_checkpoint();
            let view = node.storage.view();
            step(world, id, Input::Truncated(view));
        }
        Effect::Restart { at, unclean } => {
            check::truncation(world, id, at, unclean);
            let node = world.node_mut(id);
            node.storage.truncate(Offset::ZERO);
            node.limit_checkpoint();
            let view = node.storage.view();
            step(world, id, Input::Truncated(view));
        }
        Effect::RequestFlush
        | Effect::LeadershipLost
        | Effect::LowerHighWatermark(_)
        | Effect::FetchAgain(_)
        | Effect::GiveUpLeadership
        | Effect::RaiseStart(_) => {}
    }
}
