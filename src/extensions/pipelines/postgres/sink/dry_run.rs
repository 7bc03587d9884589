//! Tries a sample of records against the PostgreSQL sink's tables, for `purlin connect check`. It
//! writes nothing, so it tests types, but no constraint or trigger.

use super::changes::{Cell, Decoder};
use super::{is_data_error, keys, state};
use crate::error::Error;
use crate::events::Truncations;
use crate::postgres::catalog::list;
use crate::postgres::database::OrCannot;
use crate::record::Record;
use futures::future::join_all;
use tokio_postgres::Client;

/// The records that the sink could not write, each as its index in `sample` and the cause.
pub(super) async fn bad_records(
    client: &Client,
    decoder: &Decoder,
    sample: &[Record],
) -> Result<Vec<(usize, String)>, Error> {
    let mut changes = Vec::new();
    let mut bad = Vec::new();
    // For each of the sink's tables, the name of the source table whose changes it receives.
    let mut sources = vec![None; decoder.tables.len()];
    decoder.prefer_same_name(sample, &mut sources);
    for (index, record) in sample.iter().enumerate() {
        match decoder.decode(index, record, &mut sources) {
            Ok(change) => changes.extend(change),
            Err(cause) => bad.push((index, cause)),
        }
    }
    keys::compare(client, decoder, &mut changes, sample).await?;
    for (index, table) in decoder.tables.iter().enumerate() {
        // `state::admit` decides whether the sink would apply a change, given the table's earlier
        // truncations, which it tracks in `marks`.
        let mut marks = Truncations::default();
        let mut admitted = Vec::new();
        for change in changes.iter().filter(|change| change.table == index) {
            match state::admit(&mut marks, table, change, &sample[change.record]) {
                Ok(is_admitted) => admitted.extend(is_admitted.then_some(change)),
                Err(cause) => bad.push((change.record, cause)),
            }
        }
        if admitted.is_empty() || table.columns.is_empty() {
            continue;
        }
        let casts = table.columns.iter().zip(1..).map(|(column, number)| {
            format!("{} IS NULL", column.cast(&format!("($1::text[])[{number}]")))
        });
        let action = "try the first records";
        let statement =
            client.prepare(&format!("SELECT {}", list(casts))).await.or_cannot(action)?;
        let rows: Vec<Vec<Option<&str>>> =
            admitted.iter().map(|change| change.cells.iter().map(Cell::text).collect()).collect();
        let results = join_all(rows.iter().map(|row| client.execute_raw(&statement, [row]))).await;
        for (change, result) in admitted.iter().zip(results) {
            match result.as_ref().err().and_then(tokio_postgres::Error::as_db_error) {
                Some(server_error) if is_data_error(server_error.code()) => {
                    bad.push((change.record, server_error.message().to_owned()));
                }
                _ => _ = result.or_cannot(action)?,
            }
        }
    }
    Ok(bad)
}
