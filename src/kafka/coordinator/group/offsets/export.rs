//! All offsets of a shard, in pages that each hold its lock only briefly.

use super::store::OFFSET_BYTES;
use super::{Group, Groups};
use purlin_admin_api::positions::{CommittedOffset, OffsetsCursor, OffsetsPage};
use purlin_base::protocol::Str;

/// Bytes of offsets that it reads under a shard's lock at a time.
const CATALOG_PAGE_BYTES: usize = 256 * 1024;

impl Groups {
    /// Leaves out the offsets of open transactions.
    pub(crate) fn export(&self, from: &OffsetsCursor) -> OffsetsPage {
        let mut page = OffsetsPage::default();
        let mut bytes = 0;
        let resume = from.after.as_ref().map(|(topic, partition)| (Str::from(topic), *partition));
        for (name, state) in self.groups.range::<Str, _>(Str::from(&from.group)..) {
            let group = name.to_string();
            if bytes >= CATALOG_PAGE_BYTES {
                page.next = Some(OffsetsCursor { group, after: None });
                break;
            }
            bytes += OFFSET_BYTES + group.len();
            if matches!(state, Group::Share(_)) {
                page.share_groups.push(group);
                continue;
            }
            let after = resume.as_ref().filter(|_| group == from.group);
            let rows = page.offsets.entry(group.clone()).or_default();
            for (topic, partition, committed) in self.offsets.store.of_group(name, after) {
                let topic_id = committed.topic_id();
                let offset = committed.offset;
                let topic = topic.to_string();
                let metadata = committed.metadata().to_string();
                bytes += OFFSET_BYTES + topic.len() + metadata.len();
                let after = (bytes >= CATALOG_PAGE_BYTES).then(|| (topic.clone(), partition));
                if offset.0 >= 0 {
                    rows.push(CommittedOffset { topic, topic_id, partition, offset, metadata });
                }
                if after.is_some() {
                    page.next = Some(OffsetsCursor { group, after });
                    return page;
                }
            }
        }
        page
    }
}
