//! Reads one input of `purlin produce -i csv`, and turns each row into a record with a JSON value.

use super::lines::Lines;
use super::{Input, InputPosition, Pass, StopReason};
use crate::framing::Frame;
use purlin_records::typed::csv::{self, Reader, Row};
use purlin_terminal::failure::Failure;
use std::cell::RefCell;

/// Reads all rows of `input` into `pass`, which is one reading of the input, either to check the
/// records or to send them. `lines` prints the warnings about this input.
pub(super) fn read(
    input: &mut Input,
    mut reader: Reader,
    lines: Lines<'_>,
    pass: &mut Pass<'_>,
) -> Result<(), StopReason> {
    let name = input.name.clone();
    let with_input_name =
        |text: &str| format!("{name}{} {text}", if text.starts_with("line ") { ',' } else { ':' });
    let state = RefCell::new((pass, lines, Ok(())));
    let mut on_row = |csv::RowSpan { line, .. }, row: Result<Row, String>| {
        let (pass, lines, outcome) = &mut *state.borrow_mut();
        let origin = || InputPosition { input: name.clone(), unit: "line", number: line };
        *outcome = match row {
            // When it only checks, the reader builds no JSON for a row that is certain to be within
            // the size limits. Such a row is just counted.
            Ok(Row { key, json }) if json.is_empty() && pass.count_unbuilt_row(key.is_some()) => {
                Ok(())
            }
            Ok(Row { key, json }) => pass.add(lines, origin(), Frame { key, value: Some(json) }),
            Err(cause) => pass.deliver_and_fail(format!("{}: {cause}", origin())),
        };
        outcome.is_ok()
    };
    let read = reader.read_to_end(input.reader(), &mut on_row, &mut |warnings| {
        let (pass, lines, outcome) = &mut *state.borrow_mut();
        warnings.iter().for_each(|warning| lines.warn(&with_input_name(warning)));
        *outcome = std::mem::replace(outcome, Ok(())).and_then(|()| pass.deliver_chunk());
        outcome.is_ok()
    });
    let (.., outcome) = state.into_inner();
    outcome.and(read.map_err(|cause| Some(Failure::plain(with_input_name(&cause)))))
}
