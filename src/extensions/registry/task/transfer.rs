//! Exports and imports the whole registry with its ids, for backups.
//!
//! An entry is a schema, a version or a setting. Entries are listed in the order of their creation,
//! so an entry always follows the entries that it depends on. That holds even if the registry
//! changes between two pages.

use super::{RequestHandler, event};
use crate::body::{from_json, to_json};
use crate::state::limits::ENTRIES_PER_STEP_MAX;
use crate::state::{Change, Entry, Error, Outcome, code};
use purlin_admin_api::events::kind;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A page of an export ends once it has this many bytes.
const EXPORT_PAGE_BYTES: usize = 1024 * 1024;

/// The body of one export response, or of one import request.
#[derive(Default, Serialize, Deserialize)]
struct Page {
    entries: Vec<Entry>,
    /// The value of the query parameter `after` that requests the next page, if there is one.
    next: Option<u64>,
}

pub(crate) fn empty_page() -> String {
    to_json(&Page::default())
}

impl RequestHandler<'_> {
    /// Returns the page of entries that follow the query parameter `after`.
    pub(crate) async fn export(&self) -> Result<String, Error> {
        let view = self.view.clone();
        let after = self.route.number("after")?.unwrap_or(0);
        let list = move || {
            let page = view.read(|store| {
                let mut page = Page::default();
                let mut bytes = 0;
                let mut last = after;
                for (serial, entry) in store.entries_after(after) {
                    if bytes >= EXPORT_PAGE_BYTES || page.entries.len() == ENTRIES_PER_STEP_MAX {
                        page.next = Some(last);
                        break;
                    }
                    (bytes, last) = (bytes + entry.bytes(), serial);
                    page.entries.push(entry);
                }
                Ok(page)
            })?;
            Ok(to_json(&page))
        };
        self.work.reading.run(self.user, list).await
    }

    /// Imports one page, or only checks it in a dry run. Returns how many of its entries were new,
    /// and how many were already present.
    pub(crate) async fn import(&self) -> Result<String, Error> {
        let body = self.body.to_owned();
        let read = move || {
            let entries = from_json::<Page>(&body)?.entries;
            if entries.len() > ENTRIES_PER_STEP_MAX {
                let message = format!("One call may import {ENTRIES_PER_STEP_MAX} entries.");
                return Err(Error::new(code::TOO_LARGE, message));
            }
            entries.iter().try_for_each(Entry::check)?;
            Ok(entries)
        };
        let entries = self.work.parsing.run(self.user, read).await?;
        let count = entries.len();
        let imported = match self.route.flag("dryRun") {
            true => self.view.read(|store| store.check_import(entries))?,
            false => match self.view.write(Change::Import(entries)).await? {
                Outcome::Imported(imported @ 1..) => {
                    let detail = format!("{imported} entries imported into the schema registry");
                    (self.record)(event(kind::SCHEMA_CHANGED, "").detail(detail));
                    imported
                }
                _ => 0,
            },
        };
        Ok(json!({ "imported": imported, "present": count - imported }).to_string())
    }
}
