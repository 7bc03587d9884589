//! Reads one CSV input.

use super::lines::Lines;
use super::{Input, InputPosition, Pass, Stop};
use crate::framing::Frame;
use purlin_records::typed::csv::{self, Reader, Row};
use purlin_terminal::failure::Failure;
use std::cell::RefCell;

pub(super) fn read(
    input: &mut Input,
    mut reader: Reader,
    lines: Lines<'_>,
    pass: &mut Pass<'_>,
) -> Result<(), Stop> {
    let name = input.name.clone();
    let named =
        |text: &str| format!("{name}{} {text}", if text.starts_with("line ") { ',' } else { ':' });
    let state = RefCell::new((pass, lines, Ok(())));
    let mut each = |csv::RowSpan { line, .. }, row: Result<Row, String>| {
        let (pass, lines, outcome) = &mut *state.borrow_mut();
        let origin = || InputPosition { input: name.clone(), unit: "line", number: line };
        *outcome = match row {
            // The checking pass builds no JSON for a row that is certain to fit.
            Ok(Row { key, json }) if json.is_empty() && pass.pass_over(key.is_some()) => Ok(()),
            Ok(Row { key, json }) => pass.add(lines, origin(), Frame { key, value: Some(json) }),
            Err(cause) => pass.refuse(format!("{}: {cause}", origin())),
        };
        outcome.is_ok()
    };
    let read = reader.read_to_end(input.reader(), &mut each, &mut |warnings| {
        let (pass, lines, outcome) = &mut *state.borrow_mut();
        warnings.iter().for_each(|warning| lines.warn(&named(warning)));
        *outcome = std::mem::replace(outcome, Ok(())).and_then(|()| pass.hand_over());
        outcome.is_ok()
    });
    let (.., outcome) = state.into_inner();
    outcome.and(read.map_err(|cause| Some(Failure::plain(named(&cause)))))
}
