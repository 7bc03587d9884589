//! The headings and cells of the four views, which the live view and one sample share.

use crate::inspect::{name_cell, rate_cells};
use purlin_admin_api::load::{Rates, Row, Sample, Subject, View};
use purlin_client_core::admin::inspect::client_name;

pub(super) const VIEWS: [View; 4] = [View::Topics, View::Partitions, View::Clients, View::Groups];

pub(super) fn view_name(view: View) -> &'static str {
    match view {
        View::Topics => "topics",
        View::Partitions => "partitions",
        View::Clients => "clients",
        View::Groups => "groups",
    }
}

/// The headings of the columns that name a row's subject. The rates follow them.
pub(super) fn name_columns(view: View) -> &'static [&'static str] {
    match view {
        View::Topics => &["TOPIC"],
        View::Partitions => &["PARTITION"],
        View::Clients => &["CLIENT ID", "USER", "HOST"],
        View::Groups => &["GROUP"],
    }
}

/// The escaped cells of each row, and a last row for the traffic that has none of its own.
pub(super) fn cells(view: View, sample: &Sample) -> Vec<Vec<String>> {
    let mut rows = Vec::from_iter(sample.rows.iter().map(row_cells));
    if sample.others != Rates::default() {
        let mut others = vec!["(others)".to_owned()];
        others.resize(name_columns(view).len(), String::new());
        others.extend(rate_cells(&sample.others));
        rows.push(others);
    }
    rows
}

fn row_cells(row: &Row) -> Vec<String> {
    let mut cells = match &row.subject {
        Subject::Topic { topic } => vec![name_cell(topic)],
        Subject::Partition { topic, partition } => {
            vec![format!("{}-{partition}", name_cell(topic))]
        }
        Subject::Client(client) => {
            [client_name(client), client.user.as_str(), client.host.as_str()]
                .map(name_cell)
                .to_vec()
        }
        Subject::Group { group } => vec![name_cell(group)],
    };
    cells.extend(rate_cells(&row.rates));
    cells
}
