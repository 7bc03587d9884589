//! Converts Iceberg schemas to and from the JSON in a table's metadata.

use super::{Field, Schema, Type};
use serde_json::{Map, Value, json};

impl Schema {
    /// Parses a schema. Fails on a type that Iceberg's format version 2 lacks.
    pub(crate) fn from_json(json: &Value) -> Result<Self, String> {
        let identifiers = json["identifier-field-ids"].as_array().into_iter().flatten();
        Ok(Self {
            id: id_of(&json["schema-id"]).unwrap_or(0),
            fields: read_fields(json)?,
            identifier_field_ids: identifiers.filter_map(id_of).collect(),
            dropped: Vec::new(),
        })
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut json = write_struct(&self.fields);
        json["schema-id"] = self.id.into();
        if !self.identifier_field_ids.is_empty() {
            json["identifier-field-ids"] = self.identifier_field_ids.clone().into();
        }
        json
    }
}

/// Reads the id of a schema or field, which must be a non-negative 32-bit number.
pub(super) fn id_of(json: &Value) -> Option<i32> {
    json.as_i64()?.try_into().ok().filter(|id| *id >= 0)
}

fn read_fields(json: &Value) -> Result<Vec<Field>, String> {
    let mut fields = Vec::new();
    for field in json["fields"].as_array().ok_or("a struct has no list of fields")? {
        let name = field["name"].as_str().ok_or("a field has no name")?;
        let members = field.as_object().into_iter().flatten();
        let others =
            members.filter(|(key, _)| !["id", "name", "required", "type"].contains(&&***key));
        fields.push(Field {
            id: id_of(&field["id"]).ok_or_else(|| format!("column {name:?} has no id"))?,
            name: name.to_owned(),
            required: field["required"] == true,
            kind: read_type(&field["type"]).map_err(|cause| format!("column {name:?}: {cause}"))?,
            others: others.map(|(key, value)| (key.clone(), value.clone())).collect(),
            former_names: Vec::new(),
            dropped: Vec::new(),
        });
    }
    Ok(fields)
}

fn read_type(json: &Value) -> Result<Type, String> {
    let part = |name: &str| -> Result<Field, String> {
        Ok(Field {
            id: id_of(&json[format!("{name}-id")])
                .ok_or_else(|| format!("its {name} has no id"))?,
            required: name == "key" || json[format!("{name}-required")] == true,
            ..Field::new(name, read_type(&json[name])?)
        })
    };
    match json["type"].as_str() {
        Some("struct") => Ok(Type::Struct(read_fields(json)?)),
        Some("list") => Ok(Type::List(Box::new(part("element")?))),
        Some("map") => Ok(Type::Map(Box::new([part("key")?, part("value")?]))),
        _ => {
            let kind = json.as_str().and_then(|name| name.parse().ok()).filter(Type::is_primitive);
            kind.ok_or_else(|| format!("format version 2 has no type {json}"))
        }
    }
}

fn write_struct(fields: &[Field]) -> Value {
    let fields = fields.iter().map(|field| {
        let mut json = Value::Object(field.others.iter().cloned().collect::<Map<_, _>>());
        json["id"] = field.id.into();
        json["name"] = field.name.as_str().into();
        json["required"] = field.required.into();
        json["type"] = write_type(&field.kind);
        json
    });
    let mut json = json!({"type": "struct"});
    json["fields"] = fields.collect();
    json
}

fn write_type(kind: &Type) -> Value {
    let mut json = match kind {
        Type::Struct(fields) => return write_struct(fields),
        Type::List(_) => json!({"type": "list"}),
        Type::Map(_) => json!({"type": "map"}),
        // The comma is followed by a space, as in Iceberg for Java.
        Type::Decimal { precision, scale } => {
            return format!("decimal({precision}, {scale})").into();
        }
        primitive => return primitive.to_string().into(),
    };
    for Field { id, name, required, kind, .. } in kind.children() {
        json[name] = write_type(kind);
        json[format!("{name}-id")] = (*id).into();
        if name != "key" {
            json[format!("{name}-required")] = (*required).into();
        }
    }
    json
}
