//! The Avro schema and header of manifests, which depend on the partition spec.

use crate::iceberg::avro::{Container, Datum, Encoding};
use crate::iceberg::metadata::Metadata;
use crate::types::{Partition, PartitionSpec, Scalar, Schema, Type, decimal_bytes};
use serde_json::{Value, json};

/// The Avro schema of an entry. The only `[]` in its text is replaced with the partition's fields.
/// Its records keep the names `r2` and `r102`, because BigQuery needs them.
const ENTRY_SCHEMA: &str = include_str!("entry.avsc");

/// How the manifests of one partition spec are encoded.
pub(in crate::iceberg) struct Format {
    pub(super) spec_id: i32,
    /// The parsed form of `avro_schema`, with which entries are encoded.
    pub(super) encoding: Encoding,
    /// The id and type of each partition field.
    pub(super) fields: Vec<(i32, Type)>,
    avro_schema: String,
    /// The Avro file's metadata entries that describe the table's schema and the partition spec.
    header: [(&'static str, String); 4],
}

impl Format {
    /// Builds the format for a partition spec. If the current schema has dropped a column that the
    /// spec partitions by, the newest schema that fits the spec is used instead.
    pub(in crate::iceberg) fn of(metadata: &Metadata, spec_id: i32) -> Result<Self, String> {
        let spec =
            PartitionSpec::from_json(&metadata.find("partition-specs", "spec-id", spec_id.into()))?;
        let current = metadata.find("schemas", "schema-id", metadata.number("current-schema-id"));
        let older = metadata
            .list("schemas")
            .into_iter()
            .rev()
            .filter_map(|text| serde_json::from_str(text).ok());
        let candidate =
            std::iter::once(current).chain(older).find_map(|schema| Self::new(&schema, &spec));
        candidate.ok_or_else(|| format!("no schema has the columns of partition spec {spec_id}"))
    }

    fn new(schema_json: &Value, spec: &PartitionSpec) -> Option<Self> {
        let schema = Schema::from_json(schema_json).ok()?;
        let mut fields = Vec::new();
        let mut avro = Vec::new();
        for field in &spec.fields {
            let id = field.field_id;
            let kind = field.result_type(&schema)?;
            let optional = json!(["null", avro_type(id, &kind)]);
            avro.push(json!({ "name": avro_name(&field.name), "type": optional, "default": null, "field-id": id }));
            fields.push((id, kind));
        }
        let avro_schema = ENTRY_SCHEMA.trim_end().replace("[]", &Value::from(avro).to_string());
        let header = [
            ("schema", schema_json.to_string()),
            ("schema-id", schema.id.to_string()),
            ("partition-spec", spec.to_json()["fields"].to_string()),
            ("partition-spec-id", spec.id.to_string()),
        ];
        let encoding = Encoding::parse(avro_schema.as_bytes())?;
        Some(Self { spec_id: spec.id, encoding, fields, avro_schema, header })
    }

    /// Starts an Avro file for a manifest, which lists delete files if `holds_deletes` is set, and
    /// data files otherwise.
    pub(super) fn container(&self, holds_deletes: bool) -> Container {
        let mut header = vec![
            ("format-version", "2"),
            ("content", if holds_deletes { "deletes" } else { "data" }),
        ];
        header.extend(self.header.iter().map(|(key, value)| (*key, value.as_str())));
        Container::new(&self.avro_schema, &header)
    }

    /// Converts a partition's values to the Avro record of a manifest entry.
    pub(super) fn partition_record(&self, partition: &Partition) -> Datum {
        let datum = |value: &Option<Scalar>| match value {
            None => Datum::Null,
            Some(Scalar::Boolean(value)) => Datum::Boolean(*value),
            Some(Scalar::Int(value)) => Datum::Integer((*value).into()),
            Some(Scalar::Long(value)) => Datum::Integer(*value),
            Some(Scalar::Float(value)) => Datum::Real((*value).into()),
            Some(Scalar::Double(value)) => Datum::Real(*value),
            Some(other) => Datum::Bytes(other.to_bytes().into()),
        };
        Datum::Record(
            self.fields.iter().zip(partition).map(|((id, _), value)| (*id, datum(value))).collect(),
        )
    }

    /// Decodes a partition, including values that were written before their column was widened.
    pub(super) fn partition(&self, record: &Datum) -> Option<Partition> {
        // A record that lacks one of the spec's field ids is refused. If the field were read as
        // null, filters would miss the file.
        let Datum::Record(values) = record else {
            return self.fields.is_empty().then(Partition::default);
        };
        let value = |(id, kind): &(i32, Type)| {
            let (_, datum) = values.iter().find(|(candidate, _)| candidate == id)?;
            Some(Some(match (datum, kind) {
                (Datum::Null, _) => return Some(None),
                (Datum::Boolean(value), _) => Scalar::Boolean(*value),
                (Datum::Integer(value), Type::Int | Type::Date) => {
                    Scalar::Int((*value).try_into().ok()?)
                }
                (Datum::Integer(value), _) => Scalar::Long(*value),
                (Datum::Real(value), Type::Float) => Scalar::Float(*value as f32),
                (Datum::Real(value), _) => Scalar::Double(*value),
                (other, _) => Scalar::from_bytes(kind, other.bytes()?)?,
            }))
        };
        self.fields.iter().map(value).collect()
    }
}

fn avro_type(id: i32, kind: &Type) -> Value {
    let name = format!("fixed_{id}");
    match kind {
        Type::Date => json!({ "type": "int", "logicalType": "date" }),
        Type::Time => json!({ "type": "long", "logicalType": "time-micros" }),
        Type::Timestamp | Type::Timestamptz => {
            json!({ "type": "long", "logicalType": "timestamp-micros", "adjust-to-utc": *kind == Type::Timestamptz })
        }
        Type::Decimal { precision, scale } => json!({
            "type": "fixed", "name": name, "size": decimal_bytes(*precision),
            "logicalType": "decimal", "precision": precision, "scale": scale,
        }),
        Type::Uuid => json!({ "type": "fixed", "name": name, "size": 16, "logicalType": "uuid" }),
        Type::Fixed(size) => json!({ "type": "fixed", "name": name, "size": size }),
        Type::Binary => "bytes".into(),
        same_name => same_name.to_string().into(),
    }
}

/// Escapes a name as other engines do, since Avro takes only identifiers.
fn avro_name(name: &str) -> String {
    let escaped = name.char_indices().map(|(at, letter)| match letter {
        '0'..='9' if at == 0 => format!("_{letter}"),
        '0'..='9' | 'a'..='z' | 'A'..='Z' | '_' => letter.to_string(),
        _ => format!("_x{:X}", u32::from(letter)),
    });
    escaped.collect()
}
