//! Prints one sample of `purlin top`, as tables or as JSON.

use super::rows::{cells, name_columns, view_name};
use crate::inspect::{self, RATE_COLUMNS};
use purlin_admin_api::load::{self, Subject, View};
use purlin_admin_api::span;
use purlin_client_core::admin::inspect::{Gathered, HotPartition, MissingNode, describe_missing};
use purlin_client_core::{Admin, Error};
use purlin_terminal::connect::{ClusterArgs, Connect};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;
use serde_json::{Value, json};

/// What the nodes replied for one view.
struct Section {
    view: View,
    gathered: Gathered<load::Sample>,
    hot_partitions: Vec<HotPartition>,
}

impl Section {
    async fn fetch(admin: &Admin, query: load::Query) -> Result<Self, Error> {
        let gathered = admin.inspect().load(&query).await?;
        let hot_partitions = admin.inspect().hot_partitions(&query, &gathered, &|_| true).await;
        Ok(Self { view: query.view, gathered, hot_partitions })
    }

    fn remarks(&self) -> Vec<String> {
        self.hot_partitions.iter().map(ToString::to_string).collect()
    }

    fn json_rows(&self, connect: &Connect) -> Vec<Value> {
        let mut rows = Vec::new();
        for row in &self.gathered.value.rows {
            let mut object = json!(row);
            if let Subject::Client(client) = &row.subject {
                let quota = self.gathered.quota_command(client, &row.rates);
                object["quota_command"] = json!(connect.suggest(&quota.command));
                object["quota_applies_to"] = json!(quota.applies_to);
            }
            rows.push(object);
        }
        rows
    }

    fn as_text(&self) -> Result<String, Failure> {
        let mut columns = name_columns(self.view).to_vec();
        columns.extend(RATE_COLUMNS.map(|(heading, _)| heading));
        let mut text = inspect::text_table(&columns, cells(self.view, &self.gathered.value))?;
        for remark in self.remarks() {
            text.push_str(&format!("note: {}\n", printable(&remark)));
        }
        Ok(text)
    }
}

/// Prints `query`'s result for each of `views`.
pub(super) async fn print(
    admin: &Admin,
    views: &[View],
    query: &load::Query,
    args: &ClusterArgs,
) -> Result<(), Failure> {
    let fetch = |view: &View| Section::fetch(admin, load::Query { view: *view, ..query.clone() });
    let sections = futures::future::try_join_all(views.iter().map(fetch)).await?;
    let mut document = json!({ "window_ms": query.window_ms, "sort": query.sort, "others": {} });
    let mut all_rows = Vec::new();
    let mut remarks = Vec::new();
    let mut missing: Vec<MissingNode> = Vec::new();
    for section in &sections {
        let name = view_name(section.view);
        let rows = section.json_rows(&args.connect);
        document[name] = json!(rows);
        document["others"][name] = json!(section.gathered.value.others);
        if section.view == View::Partitions {
            document["hot_partitions"] = json!(section.hot_partitions);
        }
        all_rows.extend(rows);
        remarks.extend(section.remarks());
        for node in &section.gathered.missing {
            if missing.iter().all(|known| known.node != node.node) {
                missing.push(node.clone());
            }
        }
    }
    document["remarks"] = json!(remarks);
    document["missing"] = json!(missing);
    inspect::print(&args.output, &document, &all_rows, || {
        let tables = sections.iter().map(Section::as_text).collect::<Result<Vec<_>, _>>()?;
        let window = span::rounded(query.window_ms as i64);
        Ok(format!("Averages over the last {window}\n\n{}", tables.join("\n")))
    })?;
    inspect::require_complete((!missing.is_empty()).then(|| describe_missing(&missing)))
}
