//! Takes restore points: decides when, cuts, and waits until the leaders have uploaded the cut.

use super::super::running::Services;
use super::cut::{Leaders, Survey};
use super::peers::{Call, call};
use crate::backup::tier::catalog::Catalog;
use crate::backup::tier::point::Point;
use crate::env::rng;
use crate::limits::backup::{
    CATALOG_PAUSE_MS_MAX, COMMIT_PAUSE_FACTOR, COMMIT_PAUSE_FREE_MS, OVERTAKEN_CUTS_MAX,
};
use crate::metadata::Image;
use crate::metadata::state::bucket::Change;
use crate::tiering::Order;
use crate::types::NodeId;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What a new version of the catalog is based on.
#[derive(Clone, Copy)]
pub(super) struct Look<'a> {
    pub(super) image: &'a Image,
    pub(super) has_all_groups: bool,
    /// A node is stopping.
    pub(super) is_asked: bool,
}

/// A cut whose records are on their way.
struct Pending {
    point: Point,
    leaders: Leaders,
    orders: BTreeMap<NodeId, Vec<Order>>,
    begun: Instant,
    /// Whether the last point is known to be of this history.
    continues: bool,
}

#[derive(Default)]
pub(super) struct Taker {
    pending: Option<Pending>,
    /// Commits and the cleaner get their turn between two attempts.
    rests_until: Option<Instant>,
    /// Why the last attempt failed.
    failure: Option<String>,
    overtaken: u32,
    /// A point was begun, and none has been completed since.
    is_owed: bool,
}

fn draft(id: u64, image: &Image, catalog: &Catalog, survey: &Survey) -> Point {
    let cuts = survey.iter().map(|(led, (_, row))| (led.topic, row.cut));
    Point::new(id, catalog, cuts, |id| {
        image.topic_by_id(id).is_some_and(|it| image.has_snapshots(it))
    })
}

impl Taker {
    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Why the point that is due is not there yet.
    pub(super) fn delay(&self) -> Option<String> {
        self.failure.clone().or_else(|| self.is_pending().then(|| "its uploads go on".to_owned()))
    }

    /// Begins or continues a point, and puts a complete one into the catalog.
    pub(super) async fn step(
        &mut self,
        services: &Arc<Services>,
        look: Look<'_>,
        catalog: &mut Catalog,
        busy: &mut Duration,
    ) {
        if self.pending.is_none()
            && (look.is_asked || self.rests_until.is_none_or(|it| it <= Instant::now()))
        {
            let begun = Instant::now();
            self.failure = self.begin(services, look, catalog).await.err();
            *busy += if self.failure.is_none() && self.pending.is_none() {
                begun.elapsed()
            } else {
                Duration::ZERO
            };
        }
        let Some(pending) = self.pending.take() else { return };
        match self.complete(services, &pending).await {
            Ok(None) => self.pending = Some(pending),
            Ok(Some(point)) => catalog.set_point(point, pending.continues),
            Err(cause) => {
                pending.leaders.abandon(services, pending.point.id).await;
                self.rest(pending.begun.elapsed());
                self.failure = Some(cause);
            }
        }
    }

    fn rest(&mut self, time: Duration) {
        let until = Instant::now() + time.min(Duration::from_millis(CATALOG_PAUSE_MS_MAX));
        self.rests_until = self.rests_until.max(Some(until));
    }

    async fn begin(
        &mut self,
        services: &Arc<Services>,
        look: Look<'_>,
        catalog: &mut Catalog,
    ) -> Result<(), String> {
        let Look { image, has_all_groups, is_asked } = look;
        let leaders = Leaders::of(image)?;
        // The snapshots of another history's point may have other records at the same offsets.
        let last = catalog.point.clone().filter(|it| it.id == image.state().bucket().point());
        let survey = leaders.survey(services, None).await?;
        if let Some(last) =
            last.as_ref().filter(|_| !self.is_owed && !survey.values().any(|it| it.1.wants_check))
        {
            let now = draft(0, image, catalog, &survey);
            let interval_ms = image
                .tier_settings(services.broker.node_id(), &services.reconciler.statics())
                .upload_interval_ms;
            let is_late = catalog.taken_ms.0.abs_diff(last.taken_ms.0) >= interval_ms;
            let is_free = survey.values().all(|it| it.1.is_saved);
            if now.has_same_offsets(last)
                || !(is_asked || is_late || is_free || now.covers_old_records(last, catalog))
            {
                return Ok(());
            }
        }
        if !leaders.is_empty() && !has_all_groups {
            return Err("a group coordinator is unavailable".to_owned());
        }
        let (id, begun) = (u128::from_be_bytes(rng::id_bytes()) as u64, Instant::now());
        self.is_owed = true;
        let cut = leaders.cut(services, id).await;
        self.rest(
            begun.elapsed().saturating_sub(Duration::from_millis(COMMIT_PAUSE_FREE_MS))
                * COMMIT_PAUSE_FACTOR,
        );
        let (groups, survey) = match leaders.confirm(services).await.and(cut) {
            Ok(cut) => cut,
            Err(cause) => {
                leaders.abandon(services, id).await;
                return Err(cause);
            }
        };
        if !leaders.is_empty() {
            catalog.set_consumer_groups(&groups);
        }
        let mut orders = BTreeMap::<_, Vec<_>>::new();
        for (led, (node, row)) in &survey {
            let previous = last.as_ref().and_then(|it| it.saved(led.topic, led.index)?.snapshot);
            orders.entry(*node).or_default().push(Order { led: *led, cut: row.cut, previous });
        }
        self.pending = Some(Pending {
            point: draft(id, image, catalog, &survey),
            leaders,
            orders,
            begun,
            continues: last.is_some(),
        });
        Ok(())
    }

    async fn complete(
        &mut self,
        services: &Arc<Services>,
        pending: &Pending,
    ) -> Result<Option<Point>, String> {
        let mut point = pending.point.clone();
        let calls = pending.orders.iter().map(|(node, orders)| {
            call(services, *node, |reply| Call::Save(point.id, orders.clone(), reply))
        });
        let Some(saved) = try_join_all(calls).await?.into_iter().collect::<Option<Vec<_>>>() else {
            return Ok(None);
        };
        for (order, saved) in pending.orders.values().flatten().zip(saved.into_iter().flatten()) {
            point.set_saved(order.led.topic, order.led.index, saved);
        }
        // A group that retention keeps overtaking must not prevent all points.
        if point.overtaken_groups() > pending.point.overtaken_groups()
            && self.overtaken < OVERTAKEN_CUTS_MAX
        {
            self.overtaken += 1;
            return Err("records that a group needs are deleted before their upload".to_owned());
        }
        self.overtaken = 0;
        services
            .metadata
            .change_bucket(Change::Point(point.id))
            .await
            .map_err(|it| it.to_string())?;
        self.is_owed = false;
        Ok(Some(point))
    }
}
