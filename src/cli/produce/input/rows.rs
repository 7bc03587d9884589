//! Reads one CSV input.

use super::lines::Lines;
use super::unicode::Unicode;
use super::{Chunk, Input, Place, Shape, checked_record, hand_over};
use crate::cli::failure::{Failure, warn};
use crate::cli::framing::Frame;
use crate::limits::CLI_READ_BYTES;
use crate::typed::csv::{Options, ROW_BYTES_MAX, Row, Table, line_ends};
use tokio::sync::mpsc;

/// An error without a failure means that nobody listens.
pub(super) fn read(
    Input { name, from }: Input,
    shape: &Shape,
    options: &Options,
    sender: &mpsc::Sender<Result<Chunk, Failure>>,
) -> Result<(), Option<Failure>> {
    let fail = |cause: String| {
        Failure::plain(format!(
            "{name}{} {cause}",
            if cause.starts_with("line ") { ',' } else { ':' }
        ))
    };
    let (mut input, mut text, mut is_last) = (Unicode::new(from), Vec::new(), false);
    let (mut table, mut line) = (None, 1);
    let (mut lines, mut chunk) = (Lines::new(shape, name.clone()), Chunk::default());
    while !is_last {
        if text.len() > ROW_BYTES_MAX {
            return Err(Some(fail(format!(
                "line {line}: the row exceeds {ROW_BYTES_MAX} bytes, or a quote is never closed"
            ))));
        }
        // An unfinished row is parsed again, so a long one must grow by much.
        let wanted = if text.len() > CLI_READ_BYTES { 2 * text.len() } else { text.len() + 1 };
        while !is_last && text.len() < wanted {
            is_last = input.read(&mut text).map_err(|error| fail(error.to_string()))?;
        }
        if table.is_none()
            && let Some(opened) = Table::open(&text, is_last, options).map_err(fail)?
        {
            opened.warning().inspect(|warning| warn(&format!("{name}, {warning}")));
            line += line_ends(text.drain(..opened.start()).as_slice());
            table = Some(opened);
        }
        let Some(table) = &table else { continue };
        let (mut rows, mut counted) = (table.rows(&text, is_last), 0);
        for (place, row) in &mut rows {
            line += line_ends(&text[std::mem::replace(&mut counted, place.start)..place.start]);
            match row.and_then(|Row { key, json }| {
                checked_record(shape, &mut lines, line, Frame { key, value: Some(json) })
            }) {
                Ok(record) => chunk.records.extend(
                    record
                        .map(|it| (Place { input: name.clone(), unit: "line", number: line }, it)),
                ),
                Err(cause) => {
                    return hand_over(&mut chunk, sender)
                        .and(Err(Some(fail(format!("line {line}: {cause}")))));
                }
            }
            chunk.bytes += chunk
                .records
                .last()
                .and_then(|(_, it)| it.value.as_ref())
                .map_or(0, |value| value.len() as u64);
            if chunk.is_full() {
                hand_over(&mut chunk, sender)?;
            }
        }
        // A final CR may be half of a line end.
        let end = rows.end() - usize::from(text[..rows.end()].ends_with(b"\r"));
        line += line_ends(&text[counted..end]);
        text.drain(..end);
        hand_over(&mut chunk, sender)?;
    }
    Ok(())
}
