//! What members do with partitions that they have: they go on where the group has come to, and
//! commit. Commits of former members and of former epochs may arrive late. What was acknowledged
//! never goes back.

use super::*;
use crate::group::offsets::tests::all;
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_base::types::Offset;
use std::collections::{BTreeMap, BTreeSet};

/// Who commits, as it knows itself.
pub(super) struct Reader {
    pub(super) id: Str,
    pub(super) instance: Option<Str>,
    pub(super) epoch: i32,
    /// What it has in its hands.
    pub(super) held: BTreeSet<(Str, PartitionIndex)>,
}

/// What all members were told is committed, and what is still under way.
#[derive(Default)]
pub(super) struct Reading {
    acknowledged: BTreeMap<(Str, i32), i64>,
    /// The last commit that each reader made ready.
    last: BTreeMap<Str, OffsetCommitRequest>,
    late: Vec<OffsetCommitRequest>,
    refused: usize,
}

impl Reading {
    /// Each reader reads some records of each partition that it has, and commits.
    pub(super) fn go_on(&mut self, script: &mut Script, dice: &mut Seeded, readers: &[Reader]) {
        let ids: BTreeSet<&Str> = readers.iter().map(|reader| &reader.id).collect();
        let last = std::mem::take(&mut self.last).into_iter();
        let (here, gone): (BTreeMap<_, _>, BTreeMap<_, _>) =
            last.partition(|(id, _)| ids.contains(id));
        self.last = here;
        self.late.extend(gone.into_values());
        for reader in readers {
            let request = request(script, dice, reader);
            let before = self.last.insert(reader.id.clone(), request.clone());
            // It has a new epoch, or was given up and has begun anew.
            let outdated =
                before.filter(|before| before.generation_id_or_member_epoch != reader.epoch);
            self.late.extend(outdated);
            // Its response may get lost, or the commit itself may come late.
            if dice.chance(80) && commit(script, request.clone()) && dice.chance(80) {
                self.acknowledge(&request);
            }
        }
        if dice.chance(30) && !self.late.is_empty() {
            let index = dice.below(self.late.len() as u64);
            let request = self.late.swap_remove(usize::try_from(index).expect("an index"));
            self.refused += usize::from(!commit(script, request));
        }
        self.check(script);
    }

    /// How many late commits were refused.
    pub(super) fn refused(&self) -> usize {
        self.refused
    }

    fn acknowledge(&mut self, request: &OffsetCommitRequest) {
        for topic in &request.topics {
            for row in &topic.partitions {
                let topic_partition = (topic.name.clone(), row.partition_index.0);
                self.acknowledged.insert(topic_partition, row.committed_offset.0);
            }
        }
    }

    fn check(&self, script: &mut Script) {
        let committed = committed(script);
        for (topic_partition, offset) in &self.acknowledged {
            let now = committed.get(topic_partition);
            assert!(now >= Some(offset), "{topic_partition:?} went back from {offset} to {now:?}");
        }
    }
}

fn committed(script: &mut Script) -> BTreeMap<(Str, i32), i64> {
    let rows = all(script, "g").into_iter();
    rows.map(|(topic, partition, offset)| ((topic.into(), partition), offset)).collect()
}

fn request(script: &mut Script, dice: &mut Seeded, reader: &Reader) -> OffsetCommitRequest {
    let committed = committed(script);
    let mut topics: Vec<OffsetCommitTopic> = Vec::new();
    for (name, partition_index) in &reader.held {
        let from = committed.get(&(name.clone(), partition_index.0)).copied().unwrap_or_default();
        let read = i64::try_from(dice.below(10)).expect("a few");
        let row = OffsetCommitPartition {
            partition_index: *partition_index,
            committed_offset: Offset(from + read),
            ..Default::default()
        };
        match topics.last_mut().filter(|topic| topic.name == *name) {
            Some(topic) => topic.partitions.push(row),
            None => topics.push(OffsetCommitTopic {
                name: name.clone(),
                partitions: vec![row],
                ..Default::default()
            }),
        }
    }
    OffsetCommitRequest {
        group_id: "g".into(),
        member_id: reader.id.clone(),
        group_instance_id: reader.instance.clone(),
        generation_id_or_member_epoch: reader.epoch,
        topics,
        ..Default::default()
    }
}

/// Whether all of it was taken. Nobody takes a part.
fn commit(script: &mut Script, request: OffsetCommitRequest) -> bool {
    let Some(Response::OffsetCommit(response)) = script.call(9, Request::OffsetCommit(request))
    else {
        panic!("no answer");
    };
    let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
    let codes: Vec<ErrorCode> = rows.map(|row| row.error_code).collect();
    assert!(codes.windows(2).all(|pair| pair[0] == pair[1]), "{codes:?}");
    codes.iter().all(|code| *code == ErrorCode::None)
}
