//! Deletes orphans: what crashes, deposed leaders and deleted topics leave in the bucket.

use super::change::Target;
use super::{Error, Tiering, lock};
use crate::limits::remote::{BACKOFF_MS_MAX, LOOK_MS, SWEEP_SOON_MS};
use crate::remote::format::{head_id, object_id};
use crate::remote::{self, Entry, Store};
use crate::types::TopicId;
use crate::types::mutant::Planted;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

impl Target<'_> {
    /// Deletes the partition's objects that no manifest can list any more, and reports missing
    /// ones. The current head must be written. Returns whether orphans wait for the next generation.
    pub(super) async fn sweep(&self) -> Result<bool, Error> {
        let generation = self.bounds.generation();
        let (mut live, mut pages) = (BTreeMap::new(), Vec::new());
        pages.extend(self.bounds.pointer().as_ref().map(Entry::root));
        while let Some(page) = pages.pop() {
            live.insert(page.object, None);
            let page = self.page(&page).await?;
            for entry in page.entries().iter().filter(|entry| entry.home.is_none()) {
                if !entry.is_block() {
                    pages.push(entry.clone());
                } else if !Planted::LiveObjectsSwept.is_active() {
                    // With an offset in it, until the listing shows the object.
                    live.insert(entry.object, Some(entry.end.plus(-1)));
                }
            }
        }
        let is_old = |name: &str| head_id(name).is_some_and(|head| head.2 < generation);
        self.store.scan(&self.home.heads(self.index), is_old).await?;
        let mut has_newer = false;
        let is_orphan = |name: &str| {
            let Some(id) = object_id(name) else { return false };
            has_newer |= id.generation == generation + 1;
            live.get_mut(&id).map(Option::take).is_none() && id.generation <= generation
        };
        self.store.scan(&self.home.objects(self.index), is_orphan).await?;
        let mut missing = live.into_iter().filter_map(|(id, offset)| Some((id, offset?)));
        if let Some((id, offset)) = missing.find(|it| self.partition.is_remote(it.1)) {
            let name = self.home.name(self.index, id, true);
            self.partition.note_fault(offset, remote::Error::Missing(name));
        }
        Ok(has_newer)
    }
}

impl Tiering {
    /// On the controller, deletes the objects of deleted topics: at once, and again after uploads
    /// that were in flight have ended.
    pub(super) async fn collect_topics(&self, store: &Store) {
        let (mut known, mut applied) = (None::<BTreeSet<TopicId>>, 0);
        let (mut passes_owed, mut last) = (0_u8, Instant::now());
        loop {
            sleep(Duration::from_millis(LOOK_MS)).await;
            let image = self.host.metadata.image();
            if image.controller() != Some(self.host.node_id) {
                (known, applied) = (None, 0);
                lock(&self.access).uncollected = None;
                continue;
            }
            if std::mem::replace(&mut applied, image.applied_count()) != applied {
                let topics: BTreeSet<TopicId> = image.topics().map(|topic| topic.id).collect();
                if known.is_none_or(|known| !known.is_subset(&topics)) {
                    passes_owed = 2;
                }
                known = Some(topics);
            }
            let interval_ms = self.settings(&image).sweep_interval_ms;
            let wait_ms = match passes_owed {
                0 => interval_ms,
                1 => interval_ms.min(SWEEP_SOON_MS),
                _ => 0,
            };
            if last.elapsed() < Duration::from_millis(wait_ms) {
                continue;
            }
            let problem = self.remove_deleted_topics(store).await.err();
            lock(&self.access).uncollected = problem.as_ref().map(Error::to_string);
            match problem {
                None => (passes_owed, last) = (passes_owed.saturating_sub(1), Instant::now()),
                Some(_) => sleep(Duration::from_millis(BACKOFF_MS_MAX)).await,
            }
        }
    }

    async fn remove_deleted_topics(&self, store: &Store) -> Result<(), Error> {
        let metadata = &self.host.metadata;
        let is_unknown = |name: &String| {
            TopicId::parse(name).is_some_and(|id| metadata.image().topic_by_id(id).is_none())
        };
        // Heads first, so that a restore never finds one without its objects.
        for kind in ["heads", "topics"] {
            let directory = format!("{}/{kind}", metadata.image().cluster_id());
            let mut unknown = store.directories(&directory).await?;
            unknown.retain(is_unknown);
            if !unknown.is_empty() {
                // A deposed controller would take new topics for deleted ones.
                self.commits.submit(Vec::new()).await?;
                unknown.retain(is_unknown);
            }
            for topic in unknown {
                store.scan(&format!("{directory}/{topic}"), |_| true).await?;
            }
        }
        Ok(())
    }
}
