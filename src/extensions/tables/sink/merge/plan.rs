//! Chooses the next data files of an Iceberg table to merge, or to rewrite without their deleted
//! rows.
//!
//! Only files of one size class are merged, so a row is copied a few times in all, and a partition
//! keeps fewer than ten files of each class.

use crate::sink::FILE_BYTES;
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeMap;

const MIB: u64 = 1 << 20;
/// The upper ends of the size classes. Larger files are never merged.
const CLASSES: [u64; 3] = [MIB, 10 * MIB, 64 * MIB];
/// A class is merged once it has this many files.
const FILES_MIN: usize = 10;
/// The most input files of one merge. `plan` also stops adding merges to a commit once their inputs
/// together reach this number of files, or [`FILE_BYTES`] bytes.
const FILES_MAX: usize = 100;

/// A data file that may be merged or rewritten. A file with deleted rows is a candidate only if
/// this sink can tell which rows those are.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    /// The same number for files that may be merged with each other. `None` for another writer's
    /// file.
    pub(super) group: Option<usize>,
    pub(super) bytes: u64,
    pub(super) rows: u64,
    pub(super) deleted_rows: u64,
}

/// The work of one commit: for each new file, the indexes of its inputs, in the order of `files`.
pub(super) fn plan(files: &[Candidate]) -> Vec<Vec<usize>> {
    let mut classes: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    for (index, file) in files.iter().enumerate() {
        let class = CLASSES.iter().position(|end| file.bytes < *end);
        if let Some(key) = class.zip(file.group) {
            classes.entry(key).or_default().push(index);
        }
    }
    let mut merges: Vec<_> =
        classes.into_values().filter(|class| class.len() >= FILES_MIN).collect();
    // The sets with the most files come first, so that a busy pipeline neglects no size class or
    // partition.
    merges.sort_dyn_by_key(|inputs| std::cmp::Reverse(inputs.len()));
    for inputs in &mut merges {
        let mut bytes = 0;
        inputs.truncate(FILES_MAX);
        inputs.retain(|&index| {
            bytes += files[index].bytes;
            bytes <= FILE_BYTES
        });
    }
    let is_sparse = |file: &Candidate| file.deleted_rows > 0 && file.deleted_rows * 3 >= file.rows;
    let rewrites: Vec<_> = (0..files.len())
        .filter(|index| {
            is_sparse(&files[*index]) && !merges.iter().any(|merge| merge.contains(index))
        })
        .map(|index| vec![index])
        .collect();
    let mut jobs = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    for inputs in merges.into_iter().chain(rewrites) {
        if bytes >= FILE_BYTES || count >= FILES_MAX {
            break;
        }
        bytes += inputs.iter().map(|&index| files[index].bytes).sum::<u64>();
        count += inputs.len();
        jobs.push(inputs);
    }
    jobs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(bytes: u64) -> Candidate {
        Candidate { group: Some(0), bytes, rows: 9, deleted_rows: 0 }
    }

    #[test]
    fn only_ten_own_files_of_one_group_and_class_are_merged() {
        let with = |tenth| plan(&[vec![file(1); 9], vec![tenth]].concat());
        assert_eq!(with(file(MIB - 1)), [Vec::from_iter(0..10)]);
        assert!(with(file(MIB)).is_empty());
        assert!(with(Candidate { group: Some(1), ..file(1) }).is_empty());
        assert!(plan(&[Candidate { group: None, ..file(1) }; 20]).is_empty());
        assert!(plan(&[file(64 * MIB); 20]).is_empty());
    }

    #[test]
    fn a_file_is_rewritten_once_when_a_third_is_deleted() {
        let without = |deleted_rows| Candidate { deleted_rows, ..file(1) };
        assert_eq!(plan(&[without(2), without(3)]), [[1]]);
        assert_eq!(plan(&[without(3); 10]).len(), 1);
    }

    #[test]
    fn the_work_of_one_commit_is_bounded() {
        assert_eq!(plan(&[file(60 * MIB); 50]), [[0, 1]]);
        let days = (0..10_000).map(|index| Candidate { group: Some(index / 10), ..file(1) });
        assert_eq!(plan(&Vec::from_iter(days)).concat().len(), FILES_MAX);
    }

    #[test]
    fn many_commits_leave_few_files_and_copy_little() {
        let mut files = Vec::new();
        let mut copied = 0;
        let commits = 10_000;
        let size = 50_000;
        for _ in 0..commits {
            files.push(file(size));
            for inputs in plan(&files) {
                let bytes =
                    inputs.iter().map(|&index| std::mem::take(&mut files[index].bytes)).sum();
                files.push(file(bytes));
                copied += bytes;
            }
            files.retain(|file| file.bytes > 0);
            assert!(files.len() < 35, "{files:?}");
        }
        assert!(copied < 5 * commits * size, "{copied}");
    }
}
