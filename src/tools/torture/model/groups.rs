//! The reference model's rule for a group's committed offset: it is a linearizable register, so a
//! fetch never returns a commit that is known to have been overwritten.

use super::{Anomaly, Commit, Kind, Model, OffsetRead, Outcome, Time};

impl Model {
    /// Returns an anomaly if no commit can explain the offset that `read` returned.
    pub(super) fn validate_offset(&self, read: &OffsetRead) -> Option<Anomaly> {
        let commits: Vec<&(Commit, Outcome)> = (self.commits.values())
            .filter(|(commit, _)| commit.group == read.group && commit.partition == read.partition)
            .filter(|(_, outcome)| *outcome != Outcome::Rejected)
            .collect();
        // The earliest time by which a commit is known to have taken effect: from its response, or
        // from a fetch that returned its offset, if no other commit has that offset.
        let applied = |(commit, outcome): &(Commit, Outcome)| {
            let is_unique_offset =
                commits.iter().filter(|(other, _)| other.offset == commit.offset).count() == 1;
            let acknowledged = self.applied_by(commit, *outcome);
            acknowledged
                .into_iter()
                .chain(self.first_read(commit).filter(|_| is_unique_offset))
                .min()
        };
        // Among the commits that had taken effect before the read began, `newest` is the one that
        // was sent last. It overwrites every commit that took effect before it was sent.
        let newest = (commits.iter().copied())
            .filter(|commit| applied(commit).is_some_and(|at| at < read.began))
            .map(|(commit, _)| commit)
            .max_by_key(|commit| commit.sent);
        let allowed = match read.offset {
            None => newest.is_none(),
            Some(offset) => commits.iter().any(|candidate| {
                let (commit, _) = candidate;
                let overwritten =
                    || applied(candidate).zip(newest).is_some_and(|(at, newest)| at < newest.sent);
                commit.offset == offset
                    && commit.sent <= read.ended
                    && self.may_be_committed(commit.transaction, read.ended)
                    && !overwritten()
            }),
        };
        (!allowed).then(|| Anomaly {
            kind: Kind::WrongGroupOffset,
            observer: read.observer.clone(),
            partition: read.partition.clone(),
            detail: format!(
                "group {} has offset {:?}; the latest known commit is {:?}",
                read.group,
                read.offset,
                newest.map(|commit| commit.offset)
            ),
        })
    }

    /// When the client knew from responses that the commit had taken effect.
    fn applied_by(&self, commit: &Commit, outcome: Outcome) -> Option<Time> {
        let Outcome::Acknowledged(at) = outcome else { return None };
        Some(self.committed_since(commit.transaction)?.max(at))
    }

    /// When a fetch first returned the commit's offset.
    fn first_read(&self, commit: &Commit) -> Option<Time> {
        let reads = self.offset_reads.iter().filter(|read| {
            read.offset == Some(commit.offset)
                && read.group == commit.group
                && read.partition == commit.partition
                && self.may_be_committed(commit.transaction, read.ended)
        });
        reads.map(|read| read.ended).min()
    }
}
