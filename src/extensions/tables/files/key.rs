//! Hashes the key of a table's row. A key has the same hash in a new row as in a Parquet file,
//! whichever query engine wrote that file.

use super::{Error, Footer, Storage};
use crate::types::{Field, IncompatibleSchema, ReservedColumn, Scalar, Schema, Type};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use std::ops::Range;

/// The columns that identify a row.
#[derive(Clone, Debug)]
pub(crate) struct Key(Vec<Field>);

impl Key {
    pub(crate) fn new(schema: &Schema, names: &[String]) -> Result<Self, IncompatibleSchema> {
        let column = |name: &String| {
            let cause = match schema.fields.iter().find(|field| field.has_name(name)) {
                None => "does not exist; declare it in `columns`, or correct `key`".to_owned(),
                Some(_) if ReservedColumn::named(name).is_some() => {
                    "is not part of the value; correct `key`".to_owned()
                }
                // A float cannot be a key, because its value changes when its column is widened.
                Some(Field { kind, .. })
                    if !kind.is_primitive() || matches!(kind, Type::Float | Type::Double) =>
                {
                    format!("is a {kind}, which cannot identify a row; correct `key`")
                }
                Some(field) => return Ok(field.known_as(name)),
            };
            Err(IncompatibleSchema(format!("the key column {name:?} {cause}")))
        };
        names.iter().map(column).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn columns(&self) -> &[Field] {
        &self.0
    }
}

/// Hashes one key after another. The hash is cryptographic, because producers choose the keys, and
/// two keys with the same hash would replace each other's rows.
#[derive(Default)]
pub(crate) struct KeyHasher(Vec<u8>);

impl KeyHasher {
    /// Adds a column's value to the key. An integer hashes the same whatever its physical type.
    pub(crate) fn add(&mut self, kind: &Type, storage: Storage, value: &[u8]) {
        let number = storage.integer(kind, value).map(i128::to_le_bytes);
        let value = number.as_ref().map_or(value, |bytes| &bytes[..]);
        self.0.extend_from_slice(&(value.len() as u32).to_le_bytes());
        self.0.extend_from_slice(value);
    }

    /// Adds a scalar, with the same result as [`Self::add`] has for its stored form.
    fn add_scalar(&mut self, value: &Scalar) {
        let bytes = match value {
            Scalar::Int(number) => i128::from(*number).to_le_bytes().to_vec(),
            Scalar::Long(number) => i128::from(*number).to_le_bytes().to_vec(),
            Scalar::Decimal(number) => number.to_le_bytes().to_vec(),
            other => other.to_bytes(),
        };
        self.add(&Type::Binary, Storage::Variable, &bytes);
    }

    fn add_null(&mut self) {
        self.0.extend_from_slice(&u32::MAX.to_le_bytes());
    }

    /// Returns the hash of the values added so far, and starts the next key.
    pub(crate) fn finish(&mut self) -> u128 {
        let hash = digest(&SHA256, &self.0);
        self.0.clear();
        u128::from_le_bytes(*hash.as_ref().first_chunk().expect("invariant: SHA-256 has 32 bytes"))
    }
}

impl Footer {
    /// The byte ranges of the key's columns in the row group `group`. The caller reads them, and
    /// passes their contents as `chunks` to [`Self::key_hashes`].
    pub(crate) fn key_ranges(&self, group: usize, key: &Key) -> Vec<Range<u64>> {
        key.0.iter().filter_map(|column| self.column_ranges(group, column).pop()).collect()
    }

    /// The hash of each row's key in a row group. A column that the file lacks has its value in
    /// `constants`, by field id, or else is null.
    pub(crate) fn key_hashes(
        &self,
        group: usize,
        key: &Key,
        chunks: &[Bytes],
        constants: &[(i32, &Scalar)],
    ) -> Result<Vec<u128>, Error> {
        let mut chunks = chunks.iter();
        let mut columns = Vec::new();
        for field in &key.0 {
            let leaf = self.leaves_of(field).last();
            columns.push(leaf.map(|leaf| self.column(group, leaf, chunks.next())).transpose()?);
        }
        let mut cursors: Vec<_> = columns
            .iter()
            .map(|column| column.as_ref().map(|column| (column.storage(), column.cells())))
            .collect();
        let mut hasher = KeyHasher::default();
        let mut hashes = Vec::new();
        for _ in 0..self.rows(group) {
            for (field, cursor) in key.0.iter().zip(&mut cursors) {
                let Some((storage, cells)) = cursor else {
                    match constants.iter().find(|(id, _)| *id == field.id) {
                        Some((_, value)) => hasher.add_scalar(value),
                        None => hasher.add_null(),
                    }
                    continue;
                };
                match cells.next().and_then(|cell| cell.value) {
                    Some(value) => hasher.add(&field.kind, *storage, value),
                    None => hasher.add_null(),
                }
            }
            hashes.push(hasher.finish());
        }
        Ok(hashes)
    }
}
