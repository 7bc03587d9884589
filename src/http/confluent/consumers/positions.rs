//! The partitions of an instance, and its next offset in each.

use super::requests::{Commit, Partition};
use crate::confluent::error::{ILLEGAL_STATE, coded};
use crate::read::{Place, Position, find_available_places, find_places, find_topic};
use crate::{Caller, Error, Host};
use purlin_base::types::{Offset, TopicId};
use purlin_client::StartAt;
use purlin_security::security::access::{Operation, Resource};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The offset is [`Offset::NONE`] where it is yet to be chosen.
#[derive(Default)]
pub(super) struct Positions(BTreeMap<Partition, Place>);

/// The topic's id, if the partition exists and the caller may read it.
pub(super) async fn readable(
    caller: &Caller,
    (topic, partition): &Partition,
) -> Result<TopicId, Error> {
    caller.require(Operation::Read, Resource::topic(topic))?;
    find_topic(caller, topic, &[*partition]).await.map(|(id, _)| id)
}

impl Positions {
    pub(super) fn places(&self) -> impl ExactSizeIterator<Item = &Place> {
        self.0.values()
    }

    pub(super) fn set(&mut self, place: Place) {
        self.0.insert((Arc::clone(&place.topic), place.at.partition), place);
    }

    pub(super) fn remove(&mut self, place: &Place) {
        self.0.remove(&(Arc::clone(&place.topic), place.at.partition));
    }

    /// Replaces the partitions. Those that stay keep their position.
    pub(super) fn assign(&mut self, starts: Vec<(Arc<str>, TopicId, i32, Offset)>) {
        let mut before = std::mem::take(&mut self.0);
        for (topic, topic_id, partition, offset) in starts {
            let kept = before
                .remove(&(Arc::clone(&topic), partition))
                .filter(|it| it.topic_id == topic_id);
            self.set(kept.unwrap_or(Place {
                topic,
                topic_id,
                at: Position::new(partition, offset),
            }));
        }
    }

    pub(super) fn commits(&self) -> Vec<Commit> {
        let known = self.0.iter().filter(|(_, place)| !place.at.is_pending());
        let commit = |(partition, place): (&Partition, &Place)| Commit {
            partition: partition.clone(),
            offset: place.at.offset,
            metadata: String::new(),
        };
        known.map(commit).collect()
    }

    /// Whether the position is in a topic that was deleted since.
    pub(super) fn is_outdated(&self, host: &dyn Host, partition: &Partition) -> bool {
        let Some(place) = self.0.get(partition) else { return false };
        host.topic(&place.topic).is_none_or(|it| it.id != place.topic_id)
    }

    /// Leaves out deleted topics: their offsets would skip records of a successor with that name.
    pub(super) fn current_commits(&self, host: &dyn Host) -> Vec<Commit> {
        let mut commits = self.commits();
        commits.retain(|it| !self.is_outdated(host, &it.partition));
        commits
    }

    /// Moves all of these partitions, or none.
    pub(super) async fn seek(
        &mut self,
        caller: &Caller,
        targets: Vec<(Partition, StartAt)>,
    ) -> Result<(), Error> {
        let mut lookups: BTreeMap<_, Vec<i32>> = BTreeMap::new();
        for (partition, start) in targets {
            let (topic_id, is_assigned) =
                (readable(caller, &partition).await?, self.0.contains_key(&partition));
            let (topic, index) = partition;
            if !is_assigned {
                return Err(coded(
                    ILLEGAL_STATE,
                    format!("{topic}-{index} is not assigned to this instance"),
                ));
            }
            let indexes = lookups.entry((topic, topic_id, start)).or_default();
            if !indexes.contains(&index) {
                indexes.push(index);
            }
        }
        let (session, mut places) = (caller.session().await?, Vec::new());
        for ((topic, topic_id, start), partitions) in lookups {
            places.extend(find_places(&session, &topic, topic_id, &partitions, start).await?);
        }
        places.into_iter().for_each(|place| self.set(place));
        Ok(())
    }

    /// Chooses the missing offsets by `auto.offset.reset`, in the partitions that are available.
    pub(super) async fn complete(
        &mut self,
        caller: &Caller,
        reset: Option<StartAt>,
    ) -> Result<(), Error> {
        let mut lookups: BTreeMap<_, Vec<i32>> = BTreeMap::new();
        for (partition @ (topic, index), place) in &self.places {
            if place.at.is_pending() {
                let message = format!("{topic}-{index} has no committed offset; POST its position");
                let start = reset.ok_or_else(|| coded(ILLEGAL_STATE, message))?;
                let topic_id = readable(caller, partition).await?;
                lookups.entry((Arc::clone(topic), topic_id, start)).or_default().push(*index);
            }
        }
        for ((topic, id, start), partitions) in lookups {
            let session = caller.session().await?;
            for place in find_available_places(&session, &topic, id, &partitions, start).await? {
                self.set(place);
            }
        }
        Ok(())
    }
}
