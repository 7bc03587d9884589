//! Removes malformed keywords that never had an effect from a JSON Schema, so that a schema which
//! the registry already stores still compiles.
//!
//! Checking a schema against its meta-schema misses the parts that only a `$ref` reaches. A schema
//! with malformed keywords in those parts may thus have been registered, and used with a validator
//! that ignored them. Removing the keywords lets the schema accept and refuse the same values as
//! before.

use super::walk;
use jsonschema::Draft;
use serde_json::{Map, Value};

pub(super) fn remove_ineffective(schema: &mut Value, draft: Draft) {
    walk::each_subschema(schema, &mut |members| {
        let is_draft_4 = match members.get("$schema").and_then(Value::as_str) {
            Some(named) => named.contains("draft-04"),
            None => draft == Draft::Draft4,
        };
        remove_from(members, is_draft_4);
    });
}

/// Removes the ineffective keywords from the members of one subschema.
fn remove_from(members: &mut Map<String, Value>, is_draft_4: bool) {
    let has_any = |keywords: &[&str]| keywords.iter().any(|keyword| members.contains_key(*keyword));
    let is_if_used = has_any(&["then", "else", "unevaluatedProperties", "unevaluatedItems"]);
    members.retain(|keyword, value| match keyword.as_str() {
        "if" => is_if_used,
        "uniqueItems" => value.is_boolean(),
        "exclusiveMinimum" | "exclusiveMaximum" => !is_draft_4 || value.is_boolean(),
        "properties" => value.is_object(),
        "contentEncoding" | "contentMediaType" => value.is_string(),
        _ => true,
    });
}
