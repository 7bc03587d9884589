//! A cursor: an HTTP reader's position in each partition of a topic, as URL-safe text that the
//! client sends back to continue. FORMAT.md has the layout.
//!
//! A position is pending if its offset has not been looked up yet, because the partition was
//! unavailable when the read began.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs, TopicId};
use purlin_client_core::StartAt;

/// The most partitions in a cursor, which keeps it short enough for a URL or a header.
pub(super) const PARTITIONS_MAX: usize = 128;

const VERSION: u8 = 1;

/// The next offset to read in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) partition: i32,
    pub(crate) offset: Offset,
    /// A leader epoch in which the log reached `offset`. If that epoch now ends below `offset`, the
    /// log was truncated.
    pub(crate) epoch: LeaderEpoch,
}

impl Position {
    /// A position without a leader epoch, which is therefore not checked for truncation.
    pub(crate) fn new(partition: i32, offset: Offset) -> Self {
        Self { partition, offset, epoch: LeaderEpoch::NONE }
    }

    /// Whether its offset is yet to be looked up.
    pub(crate) fn is_pending(&self) -> bool {
        self.offset == Offset::NONE
    }
}

/// A decoded cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) topic_id: TopicId,
    /// Whether it also covers the partitions that are added later.
    pub(super) covers_all_partitions: bool,
    /// The index of the position that is served first, so that partitions take turns.
    pub(super) turn: usize,
    /// The start that the client asked for, from which pending positions are looked up. While a
    /// position is pending, this is the earliest offset, a fixed offset or a timestamp. A start
    /// such as `latest` would give a different offset if it were looked up later.
    pub(super) start: Option<StartAt>,
    /// The positions, in ascending order of partition. There is at least one.
    pub(super) positions: Vec<Position>,
}

impl Cursor {
    pub(super) fn encode(&self) -> String {
        let mut bytes = Vec::with_capacity(32 + 8 * self.positions.len());
        let has_pending = self.positions.iter().any(Position::is_pending);
        let (kind, value) = match self.start {
            _ if !has_pending => (0, 0),
            Some(StartAt::Earliest) => (1, 0),
            Some(StartAt::Offset(offset)) => (2, offset.0),
            Some(StartAt::Timestamp(time)) => (3, time.0.max(0)),
            _ => unreachable!("invariant: only a fixed start leaves positions pending"),
        };
        bytes.extend([
            VERSION,
            (kind << 1) | u8::from(self.covers_all_partitions),
            self.turn as u8,
        ]);
        bytes.extend(self.topic_id.0);
        if has_pending {
            write_varint(&mut bytes, value);
        }
        for position in &self.positions {
            if !self.covers_all_partitions {
                write_varint(&mut bytes, position.partition.into());
            }
            bytes.extend(has_pending.then_some(u8::from(position.is_pending())));
            if position.is_pending() {
                continue;
            }
            write_varint(&mut bytes, position.offset.0);
            write_varint(&mut bytes, i64::from(position.epoch.0) + 1);
        }
        // The checksum keeps a cursor that was cut short or mistyped from parsing as another
        // position.
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Decodes a client's cursor. Returns `None` if it is malformed or its checksum is wrong.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim().trim_matches('"')).ok()?;
        let (body, checksum) = bytes.split_last_chunk()?;
        Self::parse(body).filter(|_| crc32c::crc32c(body).to_be_bytes() == *checksum)
    }

    /// Parses a cursor's bytes without their checksum.
    fn parse(body: &[u8]) -> Option<Self> {
        let [VERSION, flags @ 0..8, turn, rest @ ..] = body else { return None };
        let (topic_id, mut rest) = rest.split_first_chunk()?;
        let covers_all_partitions = flags & 1 == 1;
        let turn = usize::from(*turn);
        let start = match flags >> 1 {
            0 => None,
            1 => Some(read_varint(&mut rest).and(Some(StartAt::Earliest))?),
            2 => Some(StartAt::Offset(Offset(read_varint(&mut rest)?))),
            _ => Some(StartAt::Timestamp(TimestampMs(read_varint(&mut rest)?))),
        };
        let mut positions = Vec::new();
        while !rest.is_empty() && positions.len() < PARTITIONS_MAX {
            let partition = if covers_all_partitions {
                positions.len() as i64
            } else {
                read_varint(&mut rest)?
            };
            let partition = partition.try_into().ok()?;
            if start.is_some() && read_varint(&mut rest)? == 1 {
                positions.push(Position::new(partition, Offset::NONE));
                continue;
            }
            positions.push(Position {
                partition,
                offset: Offset(read_varint(&mut rest)?),
                epoch: LeaderEpoch((read_varint(&mut rest)? - 1).try_into().ok()?),
            });
        }
        let is_valid = rest.is_empty()
            && start.is_some() == positions.iter().any(Position::is_pending)
            && turn < positions.len()
            && positions.is_sorted_by(|a, b| a.partition < b.partition);
        is_valid.then_some(Self {
            topic_id: TopicId(*topic_id),
            covers_all_partitions,
            turn,
            start,
            positions,
        })
    }

    /// Keeps only these partitions. The error is a partition that the cursor does not cover.
    pub(super) fn narrow(&mut self, partitions: &[i32]) -> Result<(), i32> {
        let position = |&partition: &i32| {
            let known =
                self.positions.iter().find(|position| position.partition == partition).copied();
            known
                .or(self.covers_all_partitions.then(|| Position::new(partition, Offset::ZERO)))
                .ok_or(partition)
        };
        if !partitions.is_empty() {
            self.positions = partitions.iter().map(position).collect::<Result<_, _>>()?;
            (self.covers_all_partitions, self.turn) = (false, self.turn % partitions.len());
        }
        Ok(())
    }
}

fn write_varint(bytes: &mut Vec<u8>, mut value: i64) {
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}

/// Reads a varint of at most 63 bits, which is therefore never negative.
fn read_varint(bytes: &mut &[u8]) -> Option<i64> {
    let last = bytes.iter().take(9).position(|byte| *byte < 0x80)?;
    let digits = bytes.split_off(..=last)?;
    Some(digits.iter().rev().fold(0, |value, byte| (value << 7) | i64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(covers_all_partitions: bool) -> Cursor {
        let last =
            Position { partition: 1, offset: Offset(i64::MAX), epoch: LeaderEpoch(i32::MAX) };
        let positions = vec![Position::new(0, Offset(300)), last];
        Cursor {
            topic_id: TopicId([7; 16]),
            covers_all_partitions,
            turn: 1,
            start: None,
            positions,
        }
    }

    fn pending(start: StartAt) -> Cursor {
        let mut cursor = Cursor { start: Some(start), ..cursor(start == StartAt::Earliest) };
        cursor.positions[0].offset = Offset::NONE;
        cursor
    }

    #[test]
    fn a_cursor_is_read_back_whole_or_not_at_all() {
        let starts =
            [StartAt::Earliest, StartAt::Offset(Offset(200)), StartAt::Timestamp(TimestampMs(9))];
        for cursor in [cursor(true), cursor(false)].into_iter().chain(starts.map(pending)) {
            let text = cursor.encode();
            assert_eq!(Cursor::decode(&text), Some(cursor));
            for at in 0..text.len() {
                assert_eq!(Cursor::decode(&text[..at]), None);
                let other = if &text[at..=at] == "A" { "B" } else { "A" };
                assert_eq!(Cursor::decode(&[&text[..at], other, &text[at + 1..]].concat()), None);
            }
        }
    }

    #[test]
    fn any_body_that_parses_is_a_usable_cursor() {
        let valid = URL_SAFE_NO_PAD.decode(cursor(false).encode()).expect("base64");
        let mut parsed = 0;
        for (at, byte) in (0..valid.len() - 4).flat_map(|at| (0..=255).map(move |byte| (at, byte)))
        {
            let mut body = valid[..valid.len() - 4].to_vec();
            body[at] = byte;
            let Some(cursor) = Cursor::parse(&body) else { continue };
            assert!(
                cursor
                    .positions
                    .iter()
                    .all(|position| position.offset.0 >= 0 && position.partition >= 0)
            );
            assert_eq!(Cursor::decode(&cursor.encode()), Some(cursor));
            parsed += 1;
        }
        assert!(parsed > 16 * 256);
    }

    #[test]
    fn only_a_cursor_of_the_whole_topic_covers_new_partitions() {
        assert_eq!(cursor(false).narrow(&[0, 5]), Err(5));
        let mut whole = cursor(true);
        assert_eq!(whole.narrow(&[0, 5]), Ok(()));
        assert_eq!(whole.positions, [Position::new(0, Offset(300)), Position::new(5, Offset(0))]);
    }
}
