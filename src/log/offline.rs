//! Verifying and repairing a log that no node has open.

use super::core::{Log, OpenHints};
use super::damage::{Damage, DamageKind, Ledger};
use super::durable::key_of;
use super::error::Error;
use super::files::{FileKind, path_of};
use super::open::Listing;
use super::shared::Shared;
use super::survey::{Action, Evidence, Redundancy, Survey};
use super::walk::Extent;
use crate::env::disk::{Disk, OpenMode};
use crate::types::{LeaderEpoch, Offset};
use std::path::Path;

/// The state of a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Inspection {
    pub(crate) start: Offset,
    /// Where the log ends after recovery.
    pub(crate) end: Offset,
    pub(crate) intact_bytes: u64,
    /// An incomplete last write is no damage.
    pub(crate) damage: Vec<Damage>,
}

/// Reads every batch of the log in `dir`, as its only replica would. Changes no file.
pub(crate) fn inspect(
    disk: &dyn Disk,
    shared: &Shared,
    dir: &Path,
    hints: &OpenHints,
) -> Result<Inspection, Error> {
    let durable = shared.durable.get(key_of(hints.topic_id, dir))?;
    // The topic's settings are not known here, so gaps are allowed.
    let evidence = Evidence::new(hints, durable, Redundancy::Sole, true);
    let listing = Listing::read(disk, dir)?;
    let recorded_start = super::open::recorded_start(hints, durable);
    let first = listing.bases.first().copied().unwrap_or(recorded_start);
    let start = recorded_start.max(listing.missing_first(hints, durable).unwrap_or(first));
    let mut survey = Survey::starting_at(first);
    for (place, base) in listing.bases.iter().copied().enumerate() {
        if !survey.covers(base) {
            let path = path_of(dir, base, FileKind::Log);
            let end = evidence.end(listing.bases.get(place + 1).copied());
            disk.open(&path, OpenMode::Read)
                .and_then(|file| {
                    survey.read(&*file, Extent { base, size: file.len()?, end }, |_| {})
                })
                .map_err(Error::io(&path))?;
        }
    }
    let intact_bytes = survey.intact_bytes;
    let plan = survey.decide(&evidence);
    let mut damage = vec![Damage { from: start, upto: first, kind: DamageKind::Corrupt }];
    for (finding, action) in plan.actions {
        let kind = match action {
            Action::Isolate => DamageKind::Corrupt,
            Action::Skip(kind) => kind,
            Action::Trim | Action::Truncate => continue,
        };
        let offsets = finding.hole.offsets;
        damage.push(Damage { from: offsets.start.max(start), upto: offsets.end, kind });
    }
    let mut ledger = Ledger::read(disk, dir)?;
    if let Some(missing) = plan.missing {
        ledger.add_missing(missing);
    }
    let end = plan.end.max(start);
    damage.extend(ledger.missing.map(|missing| Damage { from: end, ..missing }));
    damage.retain(|damage| damage.from < damage.upto);
    Ok(Inspection { start, end, intact_bytes, damage })
}

impl Log {
    /// Verifies every segment, and gives up all damaged ranges: readers skip them from now on.
    pub(crate) fn accept_losses(&mut self) -> Result<(), Error> {
        let mut next = Some(self.start);
        while let Some(offset) = next {
            let mut job = self.start_scrub(offset);
            job.run(&mut |_| true)?;
            self.finish_scrub(&job)?;
            next = job.next();
        }
        for hole in self.holes().collect::<Vec<_>>() {
            self.skip_hole(hole.from, true)?;
        }
        self.skip_missing_tail(self.latest_epoch().unwrap_or(LeaderEpoch::NONE))?;
        self.flush_now()?;
        self.settle_damage()
    }
}
