//! Stores and reads the *parts* of the catalog, the description of a cluster in its bucket.
//!
//! Each update of the catalog writes a new object, a *version*. A *restore point* has the offsets
//! of all groups and partitions as of one moment.
//!
//! A part is a separate immutable object that a version refers to by id. It holds one large field
//! of the catalog, or an earlier restore point that a newer one has replaced. Parts are stored
//! under `points/` with the topic snapshots, and the same cleanup deletes both. A part's id is
//! random, and only borrows the type `ClusterId`.

use super::catalog::Catalog;
use super::point::Point;
use crate::Error;
use crate::format::{self, PARTS};
use crate::limits::MANIFEST_BYTES_MAX;
use bytes::Bytes;
use purlin_base::env::rng;
use purlin_base::ordered::Tree as _;
use purlin_base::types::ClusterId;
use purlin_bucket::Bucket;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// A catalog up to this size is stored as one object, so that older releases can read it. A day's
/// restore points then write at most 75 MB.
const WHOLE_BYTES_MAX: usize = 256 * 1024;

/// A field up to this size stays in the catalog, because a part would not be worth its requests.
const INLINE_BYTES_MAX: usize = 16 * 1024;

/// The fields that most versions leave unchanged.
const RARELY_CHANGED_FIELDS: [&str; 5] = ["access", "configs", "receipts", "schemas", "topics"];

/// The names of a part's two copies. A field's part is stored twice, because many versions share
/// it. If the only copy were lost, the older versions that a reader falls back to would be
/// unreadable too.
const COPIES: [&str; 2] = ["part", "spare"];

/// The top-level fields of a catalog or a part, each as unparsed JSON.
type Fields = BTreeMap<String, Box<RawValue>>;

fn name(cluster: ClusterId, part: ClusterId, copy: &str) -> String {
    format!("{cluster}/points/{part}/{copy}")
}

/// Encodes one object. Fails if no reader would accept the size.
pub(super) fn encode(value: &impl Serialize) -> io::Result<Bytes> {
    let bytes = format::encode(value);
    if bytes.len() as u64 > MANIFEST_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes.into())
}

/// Reads and decodes an object. Returns `None` if it does not exist.
async fn read<T: DeserializeOwned>(bucket: &Bucket, name: &str) -> Result<Option<T>, Error> {
    let path = Path::new(name);
    let object = bucket.get(name, MANIFEST_BYTES_MAX).await.map_err(Error::io(path))?;
    object.map(|(bytes, _)| format::decode(&bytes, path)).transpose()
}

/// A replaced restore point, unless its part does not exist.
pub async fn read_point(
    bucket: &Bucket,
    cluster: ClusterId,
    part: ClusterId,
) -> Result<Option<Point>, Error> {
    read(bucket, &name(cluster, part, COPIES[0])).await
}

/// A version with all its fields. `None` if it or one of its parts does not exist.
pub(super) async fn read_version(
    bucket: &Bucket,
    cluster: ClusterId,
    version: &str,
) -> Result<Option<Catalog>, Error> {
    let invalid = |error: serde_json::Error| Error::corrupt(version.as_ref(), error.to_string());
    let Some(mut fields) = read::<Fields>(bucket, version).await? else { return Ok(None) };
    let parts = fields.get(PARTS).map_or("[]", |json| json.get());
    let parts: Vec<ClusterId> = serde_json::from_str(parts).map_err(invalid)?;
    for part in parts {
        let [first, spare] = COPIES.map(|copy| name(cluster, part, copy));
        let part_fields: Option<Fields> = match read(bucket, &first).await {
            Ok(None) | Err(Error::Corrupt { .. }) => read(bucket, &spare).await?,
            part_fields => part_fields?,
        };
        let Some(part_fields) = part_fields else { return Ok(None) };
        fields.extend(part_fields);
    }
    serde_json::to_vec(&fields).and_then(|json| serde_json::from_slice(&json)).map_err(invalid)
}

/// The fields that one writer has stored as parts.
#[derive(Debug, Default)]
pub struct Parts {
    /// Each part's id and content, by the name of its field.
    stored: BTreeMap<String, (ClusterId, Bytes)>,
}

/// An encoded version whose parts may not be stored yet.
#[derive(Debug)]
pub struct SplitCatalog {
    /// The encoded catalog, without the fields that were moved into `parts`.
    version: Bytes,
    parts: Parts,
}

impl Parts {
    /// Reads the parts of a version that an earlier writer has stored, so that they can be reused.
    /// A part is left out unless both of its copies are intact.
    pub async fn of_version(bucket: &Bucket, cluster: ClusterId, version: &str) -> Self {
        let read = async |name: &str| read::<Fields>(bucket, name).await.ok().flatten();
        let listed = read(version).await.and_then(|fields| {
            serde_json::from_str::<Vec<ClusterId>>(fields.get(PARTS)?.get()).ok()
        });
        let mut parts = Self::default();
        for id in listed.into_iter().flatten() {
            let [first, spare] = COPIES.map(|copy| name(cluster, id, copy));
            if let Some(fields) = read(&first).await.and(read(&spare).await)
                && let Ok(bytes) = encode(&fields)
            {
                parts.stored.extend(fields.into_keys().next().map(|field| (field, (id, bytes))));
            }
        }
        parts
    }

    pub fn ids(&self) -> impl Iterator<Item = ClusterId> {
        self.stored.values().map(|(id, _)| *id)
    }

    /// Encodes the catalog, and moves its large fields into parts. A field that has not changed
    /// keeps the id of its stored part.
    pub fn split(&self, catalog: &Catalog) -> io::Result<SplitCatalog> {
        let version = catalog.encode()?;
        if version.len() <= WHOLE_BYTES_MAX {
            return Ok(SplitCatalog { version, parts: Self::default() });
        }
        let mut fields: Fields =
            format::decode(&version, Path::new("catalog")).map_err(io::Error::other)?;
        let is_point_empty = catalog.point.iter().flat_map(Point::saved_topics).next().is_none();
        let mut parts = Self::default();
        for field in RARELY_CHANGED_FIELDS.into_iter().chain(is_point_empty.then_some("point")) {
            if fields.get(field).is_some_and(|json| json.get().len() > INLINE_BYTES_MAX) {
                let bytes = encode(&Fields::of(fields.remove_entry(field)))?;
                let same = self.stored.get(field).filter(|(_, stored)| *stored == bytes).cloned();
                let part = same.unwrap_or_else(|| (ClusterId(rng::id_bytes()), bytes));
                parts.stored.insert(field.to_owned(), part);
            }
        }
        if !parts.stored.is_empty() {
            fields.insert(PARTS.to_owned(), to_raw_value(&Vec::from_iter(parts.ids()))?);
            let requires = Vec::from_iter(catalog.requires().chain([PARTS]));
            fields.insert("requires".to_owned(), to_raw_value(&requires)?);
        }
        Ok(SplitCatalog { version: encode(&fields)?, parts })
    }

    /// Stores the new parts of `catalog`. Returns the encoded version, which the caller may now
    /// write.
    pub async fn store(
        &mut self,
        bucket: &Bucket,
        cluster: ClusterId,
        catalog: &mut Catalog,
        SplitCatalog { version, parts }: SplitCatalog,
    ) -> io::Result<Bytes> {
        for kept in catalog.history.points_mut() {
            if let Some(point) = &kept.unstored {
                bucket.put(&name(cluster, kept.part, COPIES[0]), encode(&**point)?).await?;
            }
            kept.unstored = None;
        }
        for (id, bytes) in parts.stored.values() {
            if self.ids().all(|stored| stored != *id) {
                for copy in COPIES {
                    bucket.put_private(&name(cluster, *id, copy), bytes.clone()).await?;
                }
            }
        }
        *self = parts;
        Ok(version)
    }
}
