//! The ends of partitions in a cluster without `Feature::GroupPositions`, where ages stay unknown.
//!
//! Leaders are asked on the rpc port; before metadata version 6, on the plaintext client port.

use super::leader::{self, Extent};
use super::{Extents, Place};
use crate::client::{Address, Admin, Cluster, ClusterOptions};
use crate::handles::Handles;
use crate::metadata::Image;
use crate::security::login::Protocol;
use crate::types::version::Feature;
use crate::types::{Offset, TopicPartition};
use std::collections::BTreeSet;

pub(super) async fn extents(node: &Handles, places: BTreeSet<Place>) -> Extents {
    let image = node.metadata.image();
    let has_call = image.state().metadata_version().supports(Feature::Security);
    let (mut found, mut topics) = (Extents::new(), BTreeSet::new());
    for (leader, places) in leader::by_leader(&image, places, |place| *place) {
        if leader == node.node {
            found.extend(
                places.into_iter().filter_map(|place| Some((place, Extent::of(node, place)?))),
            );
        } else if has_call {
            for places in places.chunks(leader::CALL_PARTITIONS_MAX) {
                let name = |(id, index): &Place| {
                    Some(TopicPartition::new(image.topic_by_id(*id)?.name.clone(), *index))
                };
                let names = places.iter().filter_map(name).collect();
                let ends = node.metadata.high_watermarks_on(leader, names).await;
                let extent = |(&(id, index), end): (&Place, Option<Offset>)| {
                    let start = image.topic_by_id(id)?.bounds(index).start();
                    Some(((id, index), Extent::between(start, end?)))
                };
                found.extend(places.iter().zip(ends).filter_map(extent));
            }
        } else {
            topics.extend(places.iter().map(|(id, _)| *id));
        }
    }
    if topics.is_empty() {
        return found;
    }
    let Some(admin) = admin(&image).await else { return found };
    for topic in topics.into_iter().filter_map(|id| image.topic_by_id(id)) {
        for (index, (start, end)) in admin.offsets(topic.name.as_str()).await.unwrap_or_default() {
            found.insert(
                (topic.id, crate::types::PartitionIndex(index)),
                Extent::between(start, end),
            );
        }
    }
    found
}

async fn admin(image: &Image) -> Option<Admin> {
    let endpoints = image.brokers_alive().flat_map(|one| &one.endpoints);
    let endpoints = endpoints.filter(|one| one.security_protocol == Protocol::Plaintext as i16);
    let bootstrap = endpoints.map(|one| Address::new(&one.host, one.port)).collect();
    let options = ClusterOptions { bootstrap, request_timeout_ms: 5_000, ..Default::default() };
    Cluster::connect(options).await.ok().map(Admin::new)
}
