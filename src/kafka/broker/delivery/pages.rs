//! Encodes and decodes a page of the job index. FORMAT.md has the layout.
//!
//! A *job* is a record that a share group delivers. The *job index* stores the key hashes and
//! delivery times of waiting jobs in the share coordinator, so that a new leader need not read them
//! from the log.

use super::batches::KeySeed;
use super::state::{KeyHash, PAGE_JOBS_MAX, Page, PageContents, ScannedRecord};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_coordinator::share::IndexPage;

/// The flag of a page that stores key hashes, and of each job that has one.
const HAS_KEY: u8 = 1;
/// The flag of a page that stores delivery times, and of each job that has one.
const HAS_TIME: u8 = 2;
const FLAG_BITS: u32 = 2;

/// The fields that a leader writes into each page's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PageMetadata {
    pub(super) leader_epoch: LeaderEpoch,
    /// The secret with which the keys were hashed.
    pub(super) seed: KeySeed,
    /// The longest delivery delay of a job, in milliseconds, and that job's offset. A later leader
    /// compares the delay with the topic's retention.
    pub(super) longest_delay: Option<(i64, Offset)>,
}

fn flags(has_key: bool, has_time: bool) -> u8 {
    u8::from(has_key) * HAS_KEY + u8::from(has_time) * HAS_TIME
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn take_header(bytes: &mut &[u8]) -> Option<(PageContents, PageMetadata)> {
    let [head] = take::<1>(bytes).filter(|[head]| head >> FLAG_BITS == 0)?;
    let contents = PageContents { has_keys: head & HAS_KEY != 0, has_times: head & HAS_TIME != 0 };
    let leader_epoch = LeaderEpoch(i32::from_be_bytes(take(bytes)?));
    let seed = take(bytes)?;
    let delay_ms = i64::from_be_bytes(take(bytes)?);
    let offset = i64::from_be_bytes(take(bytes)?);
    let longest_delay = (offset >= 0).then_some((delay_ms, Offset(offset)));
    Some((contents, PageMetadata { leader_epoch, seed, longest_delay }))
}

pub(super) fn encode(page: &Page, page_metadata: &PageMetadata) -> IndexPage {
    let mut out = Vec::new();
    if !page.jobs.is_empty() {
        let (delay_ms, offset) = page_metadata.longest_delay.unwrap_or((0, Offset::NONE));
        out.push(flags(page.contents.has_keys, page.contents.has_times));
        out.extend(page_metadata.leader_epoch.0.to_be_bytes());
        out.extend(page_metadata.seed);
        out.extend(delay_ms.to_be_bytes());
        out.extend(offset.0.to_be_bytes());
    }
    let mut next = page.first;
    let mut time_ms = 0;
    for ScannedRecord { offset, key, deliver_at } in &page.jobs {
        let head = u64::from(flags(key.is_some(), deliver_at.is_some()));
        put_varint(&mut out, (offset.since(next).unsigned_abs() << FLAG_BITS) | head);
        next = offset.next();
        if let Some(key) = key {
            out.extend_from_slice(&key.get().to_be_bytes());
        }
        if let Some(at) = deliver_at {
            let step = at.0.wrapping_sub(std::mem::replace(&mut time_ms, at.0));
            put_varint(&mut out, ((step << 1) ^ (step >> 63)).cast_unsigned());
        }
    }
    IndexPage { first: page.first, bytes: out.into() }
}

/// An upper bound on the number of jobs in the page, found without decoding it.
pub(super) fn jobs_max(stored: &IndexPage) -> i64 {
    stored.bytes.len().min(PAGE_JOBS_MAX) as i64
}

/// Whether the page stores delivery times.
pub(super) fn has_times(stored: &IndexPage) -> bool {
    take_header(&mut &*stored.bytes).is_some_and(|(contents, _)| contents.has_times)
}

pub(super) fn metadata_of(stored: &IndexPage) -> Option<PageMetadata> {
    take_header(&mut &*stored.bytes).map(|(_, page_metadata)| page_metadata)
}

fn parse(stored: &IndexPage) -> Option<(Page, PageMetadata)> {
    let bytes = &mut &*stored.bytes;
    let (contents, page_metadata) = take_header(bytes)?;
    let mut jobs = Vec::with_capacity(bytes.len().min(PAGE_JOBS_MAX));
    let mut next = stored.first.0;
    let mut time_ms = 0_i64;
    while !bytes.is_empty() {
        let head = take_varint(bytes)?;
        let offset = next.checked_add_unsigned(head >> FLAG_BITS)?;
        next = offset.checked_add(1)?;
        let mut job = ScannedRecord { offset: Offset(offset), key: None, deliver_at: None };
        if head as u8 & HAS_KEY != 0 {
            job.key = Some(KeyHash::new(u64::from_be_bytes(take(bytes)?))?);
        }
        if head as u8 & HAS_TIME != 0 {
            let step = take_varint(bytes)?;
            time_ms = time_ms.wrapping_add((step >> 1).cast_signed() ^ -(step & 1).cast_signed());
            job.deliver_at = Some(TimestampMs(time_ms));
        }
        jobs.push(job);
    }
    Some((Page { first: stored.first, contents, jobs }, page_metadata))
}

/// Decodes a page. The result is empty if the page is malformed, has another seed, or reaches
/// beyond the end of its writer's epoch. In the last case the log has lost the page's jobs, and
/// other records may have their offsets.
pub(super) fn decode(
    stored: &IndexPage,
    seed: KeySeed,
    epoch_end: impl FnOnce(LeaderEpoch) -> Offset,
) -> Page {
    parse(stored)
        .filter(|(page, page_metadata)| {
            page_metadata.seed == seed && page.end() <= epoch_end(page_metadata.leader_epoch)
        })
        .map_or_else(|| Page::empty(stored.first), |(page, _)| page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_used_only_with_its_seed_and_its_log() {
        let job = |(offset, key, at): (i64, u64, Option<i64>)| ScannedRecord {
            offset: Offset(offset),
            key: KeyHash::new(key),
            deliver_at: at.map(TimestampMs),
        };
        let jobs = [(7, 0, Some(i64::MAX)), (8, u64::MAX, None), (900, 1, Some(-5))].map(job);
        let contents = PageContents { has_keys: true, has_times: true };
        let page = Page { first: Offset(7), contents, jobs: jobs.into() };
        let page_metadata = PageMetadata {
            leader_epoch: LeaderEpoch(3),
            seed: [1; 16],
            longest_delay: Some((9, Offset(7))),
        };
        let mut stored = encode(&page, &page_metadata);
        assert_eq!(metadata_of(&stored), Some(page_metadata));
        assert_eq!(decode(&stored, page_metadata.seed, |_| Offset(901)), page);
        assert_eq!(decode(&stored, page_metadata.seed, |_| Offset(900)).jobs, []);
        assert_eq!(decode(&stored, [2; 16], |_| Offset(901)).jobs, []);
        while !stored.bytes.is_empty() {
            stored.bytes.truncate(stored.bytes.len() - 1);
            assert!(
                jobs[..2].starts_with(&decode(&stored, page_metadata.seed, |_| Offset(901)).jobs)
            );
        }
    }
}
