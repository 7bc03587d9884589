//! Computes a partition's `LogBounds` after a failback has truncated its local log and remote tier.
//!
//! A *failback* turns a former source topic into a mirror of the topic that replaced it, and drops
//! the records that only the former source has. A *manifest* lists the partition's objects in the
//! remote tier, and a `Pointer` locates it. Each new manifest has the next *generation* number.

use purlin_base::types::Offset;
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::tier::{Pointer, Tier};

/// Whether the remote tier has records on both sides of `end`, and so needs a shorter manifest.
pub fn splits_tier(bounds: LogBounds, end: Offset) -> bool {
    bounds.pointer().is_some_and(|pointer| bounds.start() < end && end < pointer.end)
}

/// The bounds after a truncation to `end`. If the tier has records on both sides of `end`,
/// `shorter` must locate a manifest of the next generation that ends at `end`. The result is `None`
/// if such a manifest is needed and `shorter` does not locate one.
pub(super) fn truncated(
    bounds: LogBounds,
    end: Offset,
    shorter: Option<&Pointer>,
) -> Option<LogBounds> {
    let generation = bounds.generation() + 1;
    let tier = match bounds.tier {
        Some(tier) if splits_tier(bounds, end) => {
            let pointer = shorter.filter(|pointer| {
                (pointer.manifest.generation, pointer.end) == (generation, end)
            })?;
            Some(Tier { generation, pointer: Some(*pointer), ..tier })
        }
        Some(tier) if end < tier.start || tier.pointer.is_some_and(|pointer| end < pointer.end) => {
            Some(Tier { generation, start: end, pointer: None, ..tier })
        }
        untouched => untouched,
    };
    Some(LogBounds { log_start: bounds.log_start.min(end), tier, ..bounds })
}
