//! Parses the JSON body of a record search in the web console.

use crate::api::records::decode;
use crate::error::Error;
use crate::fields::Fields;
use crate::limits::console::{PAGE_ROWS_DEFAULT, PAGE_ROWS_MAX};
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::consumer::Isolation;
use purlin_records::search::cursor::{self, Cursor};
use purlin_records::search::{Bound, Criteria, Range, Terms};
use purlin_records::typed::NumberFormats;
use serde_json::Value;

pub(super) struct Query {
    pub(super) topic: String,
    /// The text, key and header that a record must have.
    pub(super) criteria: Criteria,
    /// The binary number formats in which keys and values are decoded, if any.
    pub(super) formats: NumberFormats,
    /// A jq program that a record must also satisfy.
    pub(super) filter: Option<String>,
    pub(super) partition: Option<i32>,
    /// The offsets or times that a record must lie in.
    pub(super) range: Range,
    /// The offset in each partition at which an earlier search stopped, and this one continues.
    pub(super) after: Option<Cursor>,
    pub(super) isolation: Isolation,
    /// The search ends after this many matches.
    pub(super) limit: usize,
}

impl Query {
    pub(super) fn parse(topic: &str, body: &Value) -> Result<Self, Error> {
        let known = [
            "text",
            "key",
            "header",
            "filter",
            "partition",
            "from_offset",
            "from_time",
            "until_offset",
            "until_time",
            "after",
            "isolation",
            "limit",
            "key_format",
            "value_format",
        ];
        let fields = Fields::of(body, &known)?;
        let bad = |message: &str| Error::BadRequest(message.to_owned());
        let bound =
            |offset: &str, time: &str| match (fields.position(offset)?, fields.position(time)?) {
                (None, time) => Ok(time.map(|ms| Bound::Time(TimestampMs(ms)))),
                (Some(offset), None) => Ok(Some(Bound::Offset(Offset(offset)))),
                _ => Err(bad(&format!("give only one of {offset}, {time}"))),
            };
        let resume_at =
            |text| cursor::parse(text).ok_or_else(|| bad("after must be a cursor from a search"));
        let limit = fields.number("limit", 1..=PAGE_ROWS_MAX as i64)?;
        let formats = decode::formats(fields.text("key_format")?, fields.text("value_format")?)?;
        let terms = Terms {
            text: fields.text("text")?,
            key: fields.text("key")?,
            header: fields.text("header")?,
        };
        Ok(Self {
            formats,
            topic: topic.to_owned(),
            criteria: Criteria::new(terms, formats.key)
                .map_err(|invalid| bad(&invalid.to_string()))?,
            filter: fields.text("filter")?.map(str::to_owned),
            partition: fields.int("partition", 0)?,
            range: Range {
                since: bound("from_offset", "from_time")?,
                before: bound("until_offset", "until_time")?,
            },
            after: fields.data("after")?.map(resume_at).transpose()?,
            isolation: match fields.text("isolation")? {
                None | Some("read_committed") => Isolation::ReadCommitted,
                Some("read_uncommitted") => Isolation::ReadUncommitted,
                Some(_) => return Err(bad("isolation must be read_committed or read_uncommitted")),
            },
            limit: limit.map_or(PAGE_ROWS_DEFAULT, |limit| limit as usize),
        })
    }
}
