//! Visits each object of a JSON Schema document that may be a subschema.

use serde_json::{Map, Value};

/// The keywords whose value maps names, which the schema's author chooses, to subschemas.
const NAMED: [&str; 6] =
    ["properties", "patternProperties", "definitions", "$defs", "dependentSchemas", "dependencies"];

/// Calls `visit` for `schema` and each subschema. Unknown keywords are entered too, because a
/// `$ref` may point into them.
pub(super) fn each_subschema(schema: &mut Value, visit: &mut dyn FnMut(&mut Map<String, Value>)) {
    let members = match schema {
        Value::Array(items) => {
            return items.iter_mut().for_each(|item| each_subschema(item, visit));
        }
        Value::Object(members) => members,
        _ => return,
    };
    visit(members);
    for (keyword, value) in members {
        match (keyword.as_str(), value) {
            ("const" | "enum" | "default" | "examples", _) => {}
            (keyword, Value::Object(named)) if NAMED.contains(&keyword) => {
                named.values_mut().for_each(|inner| each_subschema(inner, visit));
            }
            (_, value) => each_subschema(value, visit),
        }
    }
}
