//! Encodes and parses receipts. An HTTP client gets a receipt with each job (a record of a share
//! group), and sends it back to acknowledge the job. FORMAT.md has the layout.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, BufMut as _};
use purlin_admin_api::receipts::Holder;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::receipts::Source;

const VERSION: u8 = 1;

/// The longest text of a receipt, which has room for the longest topic name.
const TEXT_BYTES_MAX: usize = 400;

/// One delivery of one job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Receipt {
    /// The share group and the topic from which the job came.
    pub(super) source: Source,
    pub(super) partition: i32,
    pub(super) offset: Offset,
    /// The random id under which the partition's leader has locked the job for this delivery.
    pub(super) holder: Holder,
}

/// The checksum includes the group's name, so that a receipt is invalid in any other group.
/// Otherwise a client could send the receipt to the wrong group. If that group had already finished
/// the same record, the accept would report success, although the job remains unacknowledged in its
/// own group.
fn checksum(group: &str, bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(group.as_bytes()), bytes).to_be_bytes()
}

impl Receipt {
    pub(super) fn text(&self) -> String {
        let mut bytes = vec![VERSION];
        bytes.put_slice(&self.source.topic_id.0);
        bytes.put_i32(self.partition);
        bytes.put_i64(self.offset.0);
        bytes.put_u64(self.holder.0);
        bytes.put_slice(self.source.topic.as_bytes());
        let sum = checksum(&self.source.group, &bytes);
        bytes.put_slice(&sum);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// `None` unless `text` is a receipt of this group.
    pub(super) fn parse(group: &str, text: &str) -> Option<Self> {
        let bytes = (text.len() <= TEXT_BYTES_MAX).then(|| URL_SAFE_NO_PAD.decode(text).ok())??;
        let (fields, sum) = bytes.split_last_chunk::<4>()?;
        let fields = fields.strip_prefix(&[VERSION]).filter(|_| checksum(group, fields) == *sum)?;
        let (id, mut rest) = fields.split_first_chunk::<16>()?;
        let partition = rest.try_get_i32().ok().filter(|partition| *partition >= 0)?;
        let offset =
            Offset(rest.try_get_i64().ok().filter(|offset| (0..i64::MAX).contains(offset))?);
        let holder = Holder(rest.try_get_u64().ok()?);
        let topic = str::from_utf8(rest).ok()?.into();
        let source = Source { group: group.into(), topic, topic_id: TopicId(*id) };
        Some(Self { source, partition, offset, holder })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;

    #[test]
    fn only_the_unchanged_text_in_its_own_group_is_a_receipt() {
        let mut random = Seeded::new(1);
        for length in 1..=249 {
            let topic = "t".repeat(length).into();
            let receipt = Receipt {
                source: Source { group: "g".into(), topic, topic_id: TopicId([7; 16]) },
                partition: 3,
                offset: Offset(random.below(1 << 62).cast_signed()),
                holder: Holder(random.next_u64()),
            };
            let mut text = receipt.text();
            assert_eq!(Receipt::parse("g", &text), Some(receipt));
            assert_eq!(Receipt::parse("h", &text), None);
            let at = random.below(text.len() as u64) as usize;
            assert_eq!(Receipt::parse("g", &text[..at]), None);
            let other = if text.remove(at) == 'A' { 'B' } else { 'A' };
            text.insert(at, other);
            assert_eq!(Receipt::parse("g", &text), None);
        }
    }

    #[test]
    fn any_bytes_with_a_right_checksum_are_refused_or_read_exactly() {
        let mut random = Seeded::new(2);
        for length in (0..42).cycle().take(2_000) {
            let mut bytes = vec![VERSION];
            bytes.extend((0..length).map(|_| random.next_u64() as u8));
            bytes.extend(checksum("g", &bytes));
            let text = URL_SAFE_NO_PAD.encode(bytes);
            assert!(Receipt::parse("g", &text).is_none_or(|receipt| receipt.text() == text));
        }
    }
}
