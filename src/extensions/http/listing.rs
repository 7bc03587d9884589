//! Renders the JSON of HTTP responses that list topics or partitions, and so grow with the cluster.

use crate::Error;
use purlin_base::env::spawn;
use serde_json::Value;
use std::fmt::Write as _;

/// Renders JSON that grows with the cluster, away from the threads that serve writes.
pub(crate) async fn render(
    work: impl FnOnce() -> String + Send + 'static,
) -> Result<String, Error> {
    let text = spawn::blocking("http listing", work).await;
    text.ok_or_else(|| Error::internal("the response could not be built"))
}

/// Appends a JSON array one element at a time, because a `Value` of the whole array would take many
/// times the memory of its text.
pub(crate) fn push_array(text: &mut String, rows: impl Iterator<Item = Value>) {
    text.push('[');
    for (index, row) in rows.enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let _ = write!(text, "{comma}{row}");
    }
    text.push(']');
}

/// A JSON object with the members of `other_members` and the array `partitions`. `other_members`
/// must not be empty.
pub(crate) fn with_partitions(other_members: &Value, rows: impl Iterator<Item = Value>) -> String {
    let mut text = other_members.to_string();
    text.pop();
    text.push_str(r#","partitions":"#);
    push_array(&mut text, rows);
    text.push('}');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rows_make_the_same_json_as_their_tree() {
        for rows in [vec![], vec![json!({ "a": "\"" })], vec![json!(1), json!(null)]] {
            let text = with_partitions(&json!({ "name": "}" }), rows.iter().cloned());
            assert_eq!(text, json!({ "name": "}", "partitions": rows }).to_string());
        }
    }
}
