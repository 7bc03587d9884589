//! Rows do not depend on where a file is cut.

use super::*;
use crate::env::rng::Seeded;

/// Reads a file that grows by `step` bytes at a time.
fn read(
    text: &[u8],
    step: usize,
    delimiter: Option<u8>,
) -> Result<Vec<Result<Row, String>>, String> {
    let names = OptionNames { delimiter: "", header_line: "" };
    let options =
        Options { delimiter, header_line: None, key_column: None, checks_title: false, names };
    let (mut table, mut done, mut all) = (None, 0, Vec::new());
    for end in (0..text.len()).step_by(step).chain([text.len()]) {
        let is_last = end == text.len();
        if table.is_none() {
            table = Table::open(&text[..end], is_last, &options)?;
            done = table.as_ref().map_or(0, Table::start);
        }
        let Some(table) = &table else { continue };
        let mut rows = table.rows(&text[done..end], is_last);
        all.extend(rows.by_ref().map(|(_, row)| row));
        done += rows.end();
    }
    assert!(table.is_none() || done == text.len());
    Ok(all)
}

fn noise(random: &mut Seeded, length: u64) -> String {
    let pieces =
        ["a", "b", "é", ",", ",", ";", "\"", "\n", "\r\n", "\r", " ", "\t", "\\", "\u{feff}"];
    (0..random.below(length)).map(|_| pieces[random.below(pieces.len() as u64) as usize]).collect()
}

#[test]
fn written_cells_come_back_wherever_the_file_is_cut() {
    let seed = crate::seed::get(1);
    let mut random = Seeded::new(seed);
    for round in 0..100 {
        let mut writer =
            csv::WriterBuilder::new().delimiter(DELIMITERS[round % 4]).from_writer(Vec::new());
        writer.write_record(["x", "y"]).unwrap();
        let rows: Vec<_> = (0..4)
            .map(|n| [format!("{n}{}", noise(&mut random, 6)), noise(&mut random, 6)])
            .collect();
        rows.iter().for_each(|row| writer.write_record(row).unwrap());
        let expected = rows.iter().map(|[x, y]| {
            Ok(Row { key: None, json: serde_json::json!({"x": x, "y": y}).to_string().into() })
        });
        assert_eq!(
            read(&writer.into_inner().unwrap(), 1 + round % 9, None),
            Ok(expected.collect()),
            "PURLIN_TEST_SEED={seed}"
        );
    }
}

#[test]
fn any_text_is_read_alike_whole_and_in_pieces() {
    let seed = crate::seed::get(1);
    let mut random = Seeded::new(seed);
    for round in 0..400 {
        let text = ["x,y\n", ""][round % 2].to_owned() + &noise(&mut random, 30);
        let [whole, cut] =
            [usize::MAX, 1 + round % 7].map(|step| read(text.as_bytes(), step, Some(b',')).ok());
        assert_eq!(whole, cut, "{text:?}; PURLIN_TEST_SEED={seed}");
    }
}
