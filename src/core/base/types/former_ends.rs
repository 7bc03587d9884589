//! Where a topic's partitions ended before partitions were added.
//!
//! Adding partitions changes the partition of a key, so a reader that needs a key's records in
//! order must read every partition up to these ends before it reads any later record. The ends are
//! taken before producers can see the new partition count, so no record below them was partitioned
//! by that count. A producer with stale metadata may still write above them by the former count.

use super::Offset;

/// The topic config that holds [`FormerEnds`] as `END,END;END,END,END`, oldest first. They are
/// stored as a config so that backups, the remote tier and mirrors copy them with the topic.
pub const ENDS_CONFIG: &str = "purlin.former.ends";

/// For each addition of partitions, the end offsets of the partitions that existed before it. Each
/// entry has more partitions than the previous one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FormerEnds(Vec<Vec<Offset>>);

impl FormerEnds {
    /// Reads the config of a topic that has `partitions` partitions. It skips malformed entries. It
    /// also skips an entry if the topic has no more partitions than the entry lists, as when the
    /// addition failed, or when a copy of the topic lacks the added partitions.
    pub fn parse(value: &str, partitions: usize) -> Self {
        let parse_end = |end: &str| end.parse().ok().filter(|end| *end >= 0).map(Offset);
        let mut all: Vec<Vec<Offset>> = Vec::new();
        for entry in value.split(';') {
            let ends: Option<Vec<Offset>> = entry.split(',').map(parse_end).collect();
            let former_count = all.last().map_or(0, Vec::len);
            all.extend(ends.filter(|ends| (former_count + 1..partitions).contains(&ends.len())));
        }
        Self(all)
    }

    /// The end offsets before each addition, oldest first.
    pub fn additions(&self) -> &[Vec<Offset>] {
        &self.0
    }

    /// Adds the latest addition. Where a partition's end is `None`, its end from the previous
    /// addition is used as a lower bound, or else 0.
    pub fn push(&mut self, ends: &[Option<Offset>]) {
        let known = self.0.last().map_or(&[][..], Vec::as_slice);
        let or_known = |(index, end): (usize, &Option<Offset>)| {
            end.or(known.get(index).copied()).unwrap_or(Offset::ZERO)
        };
        let ends = ends.iter().enumerate().map(or_known).collect();
        self.0.push(ends);
    }

    /// Lowers each end to at most its entry in `limits`, the end offsets of a restored or mirrored
    /// copy of the topic. The copy will write new records from those limits on, and these must not
    /// count as written before an addition.
    pub fn truncate(&mut self, limits: &[Offset]) {
        for (end, limit) in self.0.iter_mut().flat_map(|ends| ends.iter_mut().zip(limits)) {
            *end = (*end).min(*limit);
        }
    }

    /// The config's value, without the oldest additions if it would exceed `bytes_max`.
    pub fn value(&self, bytes_max: usize) -> String {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for ends in self.0.iter().rev() {
            let entry = Vec::from_iter(ends.iter().map(|end| end.0.to_string())).join(",");
            if bytes + entry.len() > bytes_max {
                break;
            }
            bytes += entry.len() + 1;
            entries.push(entry);
        }
        entries.reverse();
        entries.join(";")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_additions_that_have_happened_are_kept() {
        let kept = |value, partitions| FormerEnds::parse(value, partitions).value(99);
        assert_eq!(kept("5;7,2;9,3,0", 4), "5;7,2;9,3,0");
        assert_eq!(kept("5;7,2;9,3,0", 3), "5;7,2");
        assert_eq!(kept(";x;-1;7,;7,2;5;8,2", 4), "7,2");
    }

    #[test]
    fn an_end_is_never_above_the_true_one() {
        let mut ends = FormerEnds::parse("5,6", 3);
        ends.push(&[Some(Offset(9)), None, None]);
        assert_eq!(ends.value(99), "5,6;9,6,0");
        ends.truncate(&[Offset(7), Offset(4), Offset(1), Offset(0)]);
        assert_eq!([9, 8, 4].map(|bytes| ends.value(bytes)), ["5,4;7,4,0", "7,4,0", ""]);
    }
}
