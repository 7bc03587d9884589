//! `purlin connect check` tries a pipeline on a sample of its first records. This module decides
//! whether the bad records of the sample fail the check, or only deserve a warning.

use super::error::{Error, shorten};
use super::record::Record;

/// Describes the records of a sample that a sink has rejected, which `bad` gives by index and
/// cause. A few bad records only yield a warning. It fails if the pipeline would write no row.
pub fn check_rejections(
    sample: &[Record],
    bad: &[(usize, String)],
) -> Result<Option<String>, Error> {
    let Some((first, cause)) = bad.iter().min_by_key(|(index, _)| *index) else { return Ok(None) };
    let has_no_good_row = rows(bad.iter().map(|(index, _)| &sample[*index])) >= rows(sample)
        && (rows(sample) > 0 || bad.len() == sample.len());
    summarize_bad(sample.len(), bad.len(), &sample[*first], cause, has_no_good_row).map(Some)
}

/// Counts the records with a value. Tombstones pass nearly every stage of a pipeline, so they do
/// not show that it works.
pub(super) fn rows<'a>(records: impl IntoIterator<Item = &'a Record>) -> usize {
    records.into_iter().filter(|record| record.value.is_some()).count()
}

/// Describes the `bad` records among `total`, and the `first` of them. The text is returned as a
/// warning, or as an error if `has_no_good_row`.
pub(super) fn summarize_bad(
    total: usize,
    bad: usize,
    first: &Record,
    cause: &str,
    has_no_good_row: bool,
) -> Result<String, Error> {
    let origin = &first.origin;
    let cause = shorten(cause);
    let line =
        format!("bad records among the first {total}: {bad}; the first is {origin}: {cause}");
    if has_no_good_row { Err(Error::Fatal(format!("no row is good; {line}"))) } else { Ok(line) }
}
