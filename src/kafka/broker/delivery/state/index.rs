//! The stored keys and due times of unfinished jobs, so that a new leader need not scan the log.
//!
//! A *job* is a record that a share group delivers. The index consists of *pages*, each of which
//! lists jobs in order of offset. The share coordinator, called the *store* here, keeps the pages.
//!
//! Pages are appended as jobs begin to wait for delivery, and all are rewritten once most of their
//! jobs are finished.
//!
//! Invariants:
//! - A page states only facts about the log, so one that is stale or overlaps another does no harm.
//! - A missing entry proves nothing. From the first unfinished offset that has no entry, the log is
//!   scanned.

use super::runs::{Cause, Readiness, Run, State};
use super::scan::ScannedRecord;
use super::waiting::WaitClass;
use super::{Policy, SharePartition, overlap};
use purlin_base::types::Offset;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

pub(crate) const PAGE_JOBS_MAX: usize = 4_096;

/// A last page with fewer jobs is rewritten with the next jobs, so that a slow queue has few pages.
const PAGE_JOBS_MIN: usize = 128;

/// The most jobs, and the most page deletions, in one write. Acknowledgements wait for the same
/// write.
const WRITE_JOBS_MAX: usize = 4 * PAGE_JOBS_MAX;
const WRITE_DELETIONS_MAX: usize = 256;

/// The number of jobs whose keys a new leader prefetches together while it loads the partition.
const PREFETCH_JOBS: usize = 128;

/// After the store had no space for a page, `refresh_index` asks for no write until it has been
/// called this many times. It is called periodically.
const REFRESHES_SKIPPED_WHEN_FULL: u8 = 30;

/// Which fields a page's jobs have. That depends on the group's settings when it was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PageContents {
    pub(crate) has_keys: bool,
    pub(crate) has_times: bool,
}

/// One stored part of the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Page {
    /// The offset by which the store identifies the page.
    pub(crate) first: Offset,
    pub(crate) contents: PageContents,
    /// The jobs in ascending order of offset, from `first` on.
    pub(crate) jobs: Vec<ScannedRecord>,
}

impl Page {
    /// A page that is to be deleted.
    pub(crate) fn empty(first: Offset) -> Self {
        Self { first, contents: PageContents::default(), jobs: Vec::new() }
    }

    pub(crate) fn end(&self) -> Offset {
        self.jobs.last().map_or(self.first, |job| job.offset.next())
    }
}

/// The end offset and the job count of a stored page.
#[derive(Debug)]
struct PageExtent {
    end: Offset,
    jobs: usize,
}

/// The pages that the store has, or will have after the write in flight.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// The pages that are in use, by their first offset.
    pages: BTreeMap<Offset, PageExtent>,
    /// The pages to delete.
    obsolete: BTreeSet<Offset>,
    /// The offset below which all unfinished jobs are listed. With `None`, the next write lists
    /// them again from the oldest job on.
    end: Option<Offset>,
    /// Whether the next write to the store must include pages.
    is_due: bool,
    /// Counts the calls of `refresh_index` down from `REFRESHES_SKIPPED_WHEN_FULL`.
    refreshes_to_skip: u8,
    /// For the write in flight, the offset from which it lists jobs, and the pages that it deletes.
    write_in_flight: Option<(Offset, Vec<Offset>)>,
}

impl Index {
    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    fn end(&self) -> Offset {
        self.end.unwrap_or(Offset::ZERO)
    }

    fn add(&mut self, page: &Page) {
        self.obsolete.remove(&page.first);
        self.pages.insert(page.first, PageExtent { end: page.end(), jobs: page.jobs.len() });
    }

    /// Schedules the deletion of each page whose end is above `from`, and at or below `to`.
    fn mark_obsolete(&mut self, from: Offset, to: Offset) {
        self.pages.retain(|first, extent| {
            let stays = extent.end <= from || to < extent.end;
            self.obsolete.extend((!stays).then_some(*first));
            stays
        });
    }

    /// Gives up the pages that have a job at or above `offset`.
    pub(super) fn forget_from(&mut self, offset: Offset) {
        self.mark_obsolete(offset, Offset(i64::MAX));
        self.end = self.pages.values().map(|extent| extent.end).max();
    }

    /// The offset from which the next write lists jobs.
    fn next_write_offset(&self) -> Offset {
        let small = self.pages.last_key_value().filter(|(_, last)| last.jobs < PAGE_JOBS_MIN);
        small.map_or(self.end(), |(first, _)| self.end().min(*first))
    }

    /// Notes that the store had no space for the pages of the write in flight.
    pub(crate) fn note_store_full(&mut self) {
        self.end_write(false);
        (self.is_due, self.refreshes_to_skip) = (false, REFRESHES_SKIPPED_WHEN_FULL);
    }

    /// Ends the write in flight. If it was not stored, its pages and deletions become due again.
    pub(super) fn end_write(&mut self, is_stored: bool) {
        if let Some((from, deleted)) = self.write_in_flight.take().filter(|_| !is_stored) {
            self.forget_from(from);
            self.obsolete.extend(deleted);
            self.is_due = true;
        }
    }
}

/// Looks up a new leader's unfinished offsets in the stored pages. The offsets and the pages must
/// both come in ascending order.
pub(super) struct IndexLookup<P> {
    pages: P,
    contents: PageContents,
    log_end: Offset,
    /// The rest of the current page. It is `None` once an offset was not found (a *miss*). The log
    /// is scanned from there on, because keys must be learnt in log order.
    jobs: Option<std::vec::IntoIter<ScannedRecord>>,
    /// The index that is rebuilt from the pages read so far.
    index: Index,
}

impl<P: Iterator<Item = Page>> IndexLookup<P> {
    pub(super) fn new(pages: P, contents: PageContents, log_end: Offset) -> Self {
        Self {
            pages,
            contents,
            log_end,
            jobs: Some(Vec::new().into_iter()),
            index: Index::default(),
        }
    }

    /// Returns the entry for `offset`, or `None` from the first miss on. `is_letter` means that the
    /// job was given up, and waits for its dead letter to be written. It is no miss if a page skips
    /// such a job, because an earlier leader may have left it out when its key was no longer known
    /// or needed.
    pub(super) fn take(&mut self, offset: Offset, is_letter: bool) -> Option<ScannedRecord> {
        loop {
            let jobs = self.jobs.as_mut()?;
            match jobs.as_slice().first().map(|job| job.offset.cmp(&offset)) {
                Some(Ordering::Less) => _ = jobs.next(),
                Some(Ordering::Equal) => return jobs.next(),
                Some(Ordering::Greater) if is_letter => {
                    return Some(ScannedRecord { offset, key: None, deliver_at: None });
                }
                Some(Ordering::Greater) => self.jobs = None,
                None => self.jobs = self.next_page().map(|page| page.jobs.into_iter()),
            }
        }
    }

    /// Returns the next `PREFETCH_JOBS` jobs of the page, so that the caller can prefetch their
    /// keys together. The slice is empty unless the number of jobs left in the page is a multiple
    /// of `PREFETCH_JOBS`.
    pub(super) fn jobs_to_prefetch(&self) -> &[ScannedRecord] {
        let rest = self.jobs.as_ref().map(std::vec::IntoIter::as_slice).unwrap_or_default();
        rest.get(..PREFETCH_JOBS)
            .filter(|_| rest.len().is_multiple_of(PREFETCH_JOBS))
            .unwrap_or_default()
    }

    fn next_page(&mut self) -> Option<Page> {
        for page in &mut self.pages {
            if !page.jobs.is_empty() && page.contents == self.contents && page.end() <= self.log_end
            {
                self.index.add(&page);
                return Some(page);
            }
            self.index.obsolete.insert(page.first);
        }
        None
    }

    /// Ends the lookup, and returns the rebuilt index. The new leader knows only the jobs below
    /// `scanned`, so pages with later jobs become obsolete.
    pub(super) fn into_index(mut self, scanned: Offset) -> Index {
        self.index.obsolete.extend(self.pages.map(|page| page.first));
        self.index.forget_from(scanned);
        self.index
    }
}

impl Policy {
    /// The fields that pages need under the group's delivery settings.
    pub(super) fn contents(&self) -> PageContents {
        PageContents { has_keys: self.is_ordered, has_times: self.has_delays }
    }

    /// The most keys that a new leader can learn from an index of `pages` pages.
    pub(super) fn keys_max(&self, pages: usize) -> usize {
        let tracked = usize::try_from(self.tracked_max).unwrap_or(0);
        if self.is_ordered { tracked.min(pages * PAGE_JOBS_MAX) } else { 0 }
    }

    /// Whether `run`, a range of records with the same delivery state, may be listed in a page. Its
    /// records must be unfinished. This leader must also know the keys and due times that the group
    /// needs, because the next leader takes them from the page instead of the log.
    fn can_list(&self, run: &Run) -> bool {
        match (run.state, run.readiness) {
            (State::Finished | State::Archiving(Cause::Removed), _)
            | (_, Readiness::Unread | Readiness::Gone) => false,
            // In a group that delivers in key order, a job that waits for its dead letter or has
            // left the log is listed only if its key is known. A job that waits for its dead letter
            // drops its key after a while, and a job may have left the log before its key was read.
            (State::Archiving(_), _) | (_, Readiness::Removed) => {
                run.key.is_some() || !self.is_ordered
            }
            (_, Readiness::Free | Readiness::Next | Readiness::Behind) => true,
        }
    }
}

impl SharePartition {
    /// Asks for a write if the index lacks a waiting job, or lists mostly finished ones. Jobs that
    /// arrive and finish between two calls are never written.
    pub(crate) fn refresh_index(&mut self) {
        let index = &mut self.index;
        index.refreshes_to_skip = index.refreshes_to_skip.saturating_sub(1);
        if index.refreshes_to_skip > 0 || index.is_due || index.write_in_flight.is_some() {
            return;
        }
        let unfinished = self.waiting.len() + self.runs.iter().map(Run::len).sum::<i64>();
        let listed: usize = index.pages.values().map(|extent| extent.jobs).sum();
        let is_stale = listed as i64 > 2 * unfinished;
        if is_stale {
            index.end = None;
        }
        let mut unlisted = self.waiting.within(index.end()..self.scanned);
        index.is_due = is_stale
            || !index.obsolete.is_empty()
            || unlisted.any(|job| !matches!(job.class(), WaitClass::Fetch | WaitClass::Repeat));
    }

    /// The pages for the write that has just begun, deletions first.
    pub(crate) fn take_pages(&mut self) -> Vec<Page> {
        if !take(&mut self.index.is_due) {
            return Vec::new();
        }
        let from = self.index.next_write_offset();
        let contents = self.policy.contents();
        let jobs = self.jobs_to_list(from);
        let page =
            |jobs: &[ScannedRecord]| Page { first: jobs[0].offset, contents, jobs: jobs.to_vec() };
        let pages = Vec::from_iter(jobs.chunks(PAGE_JOBS_MAX).map(page));
        let rest = pages.last().filter(|_| jobs.len() == WRITE_JOBS_MAX).map(Page::end);
        let index = &mut self.index;
        let end = rest.unwrap_or(self.scanned);
        index.mark_obsolete(from, end);
        pages.iter().for_each(|page| index.add(page));
        let obsolete = std::iter::from_fn(|| index.obsolete.pop_first());
        let deleted = Vec::from_iter(obsolete.take(WRITE_DELETIONS_MAX));
        (index.end, index.is_due) = (Some(end), rest.is_some() || !index.obsolete.is_empty());
        index.write_in_flight = Some((from, deleted.clone()));
        deleted.into_iter().map(Page::empty).chain(pages).collect()
    }

    /// The entries for one write: the first `WRITE_JOBS_MAX` jobs from `from` on that may be
    /// listed.
    fn jobs_to_list(&self, from: Offset) -> Vec<ScannedRecord> {
        let offsets = from..self.scanned;
        let entries = |run: Run| {
            let deliver_at = if let State::Delayed { at } = run.state { Some(at) } else { None };
            let part = overlap(&run.offsets, &offsets);
            let key = run.key;
            (part.start.0..part.end.0).map(move |at| ScannedRecord {
                offset: Offset(at),
                key,
                deliver_at,
            })
        };
        let can_list = |run: &Run| self.policy.can_list(run);
        let active = self.runs.overlapping(&offsets).iter().filter(|run| can_list(run)).cloned();
        let waiting = self.waiting.within(offsets.clone()).map(|job| job.into_run());
        let mut jobs = Vec::from_iter(active.flat_map(entries).take(WRITE_JOBS_MAX));
        jobs.extend(waiting.filter(can_list).flat_map(entries).take(WRITE_JOBS_MAX));
        jobs.sort_by_key(|job| job.offset);
        jobs.truncate(WRITE_JOBS_MAX);
        jobs
    }
}
