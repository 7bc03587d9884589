//! Reads the offsets of all groups and partitions as of one moment between commits (decision 082).
//!
//! The order is the guarantee: a group commits an offset after it has written the output for it, so
//! ends that are read later include that output.

use super::super::running::Services;
use super::peers::{Call, Reply, call};
use crate::coordinator::OFFSETS_TOPIC;
use crate::coordinator::txn::TRANSACTIONS_TOPIC;
use crate::metadata::Image;
use crate::metadata::state::Topic;
use crate::tiering::{Led, Surveyed};
use crate::types::NodeId;
use crate::types::positions::Positions;
use futures::future::{join_all, try_join_all};
use std::collections::BTreeMap;
use std::sync::Arc;

type ByLeader = BTreeMap<NodeId, Vec<Led>>;

pub(super) type Survey = BTreeMap<Led, (NodeId, Surveyed)>;

/// Everyone that a cut asks. It counts only if they are the same afterwards.
#[derive(PartialEq)]
pub(super) struct Leaders {
    partitions: ByLeader,
    transactions: ByLeader,
    groups: ByLeader,
}

fn by_leader<'a>(topics: impl IntoIterator<Item = &'a Topic>) -> Result<ByLeader, String> {
    let mut all = ByLeader::new();
    for topic in topics {
        for (index, decided) in topic.partitions() {
            let leader =
                decided.leader.ok_or_else(|| format!("{}-{index} has no leader", topic.name))?;
            all.entry(leader).or_default().push(Led {
                topic: topic.id,
                index,
                epoch: decided.leader_epoch,
            });
        }
    }
    Ok(all)
}

impl Leaders {
    pub(super) fn of(image: &Image) -> Result<Self, String> {
        let is_saved =
            |it: &&Topic| image.uses_bucket(it) && image.running_restore(&it.name).is_none();
        let partitions = by_leader(image.topics().filter(is_saved))?;
        let shards = |name| by_leader(image.topic_by_name(name).filter(|_| !partitions.is_empty()));
        Ok(Self {
            transactions: shards(TRANSACTIONS_TOPIC)?,
            groups: shards(OFFSETS_TOPIC)?,
            partitions,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(super) async fn survey(
        &self,
        services: &Arc<Services>,
        point: Option<u64>,
    ) -> Result<Survey, String> {
        let asked = self.partitions.iter().map(async |(node, led)| {
            let rows = call(services, *node, |it| Call::Survey(point, led.clone(), it)).await?;
            Ok::<_, String>(Vec::from_iter(
                led.iter().zip(rows).map(|(led, row)| (*led, (*node, row))),
            ))
        });
        Ok(try_join_all(asked).await?.into_iter().flatten().collect())
    }

    /// The offsets of consumer groups, and those of the partitions.
    pub(super) async fn cut(
        &self,
        services: &Arc<Services>,
        point: u64,
    ) -> Result<(Positions, Survey), String> {
        if self.is_empty() {
            return Ok(Default::default());
        }
        let read = async {
            let shards = |led: &[Led]| led.iter().map(|it| (it.index, it.epoch)).collect();
            tell(services, &self.transactions, |led, it| {
                Call::PauseCommits(point, shards(led), it)
            })
            .await?;
            let groups = services
                .coordinators
                .export_offsets()
                .await
                .ok_or("a group coordinator is unavailable")?;
            Ok((groups, self.survey(services, Some(point)).await?))
        };
        let read: Result<_, String> = read.await;
        let resumed =
            tell(services, &self.transactions, |_, it| Call::ResumeCommits(point, it)).await;
        read.and_then(|read| resumed.map(|()| read))
    }

    /// Fails unless those who responded were the leaders throughout.
    pub(super) async fn confirm(&self, services: &Services) -> Result<(), String> {
        let image = super::current_image(services).await?;
        (Self::of(&image)? == *self)
            .then_some(())
            .ok_or_else(|| "leaders or topics keep changing".to_owned())
    }

    /// Lets the leaders compact again. Those that do not hear it give up by themselves.
    pub(super) async fn abandon(&self, services: &Arc<Services>, point: u64) {
        let _ = tell(services, &self.partitions, |_, it| Call::Abandon(point, it)).await;
    }
}

/// Waits for all responses, so that a later call cannot overtake this one.
async fn tell(
    services: &Arc<Services>,
    nodes: &ByLeader,
    message: impl Fn(&[Led], Reply) -> Call,
) -> Result<(), String> {
    join_all(nodes.iter().map(|(node, led)| call(services, *node, |reply| message(led, reply))))
        .await
        .into_iter()
        .collect()
}
