//! The flags with which `purlin consume` searches, apart from `--filter`. Their rules are those of
//! the console's search.

use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_client_core::StartAt;
use purlin_records::search::{Bound, Criteria, Range, Terms};
use purlin_records::time::start_at;
use purlin_records::typed::NumberFormat;
use purlin_terminal::failure::Failure;

#[derive(Debug, clap::Args)]
pub(super) struct SelectionArgs {
    /// Print only the records with this text in their key, their value or a header's value, in any
    /// ASCII case, also where JSON escapes it
    #[arg(
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with = "share",
        help_heading = "Searching"
    )]
    text: Option<String>,
    /// Print only the records with exactly this key
    #[arg(
        long,
        value_name = "KEY",
        allow_hyphen_values = true,
        conflicts_with = "share",
        help_heading = "Searching"
    )]
    key: Option<String>,
    /// Print only the records with this header
    #[arg(
        long,
        value_name = "NAME[=VALUE]",
        allow_hyphen_values = true,
        conflicts_with = "share",
        help_heading = "Searching"
    )]
    header: Option<String>,
    /// Print only the records whose own offset or @TIMESTAMP is this or later
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true,
          conflicts_with_all = ["offset", "from_beginning", "group", "share"],
          help_heading = "Searching")]
    since: Option<String>,
    /// Print only the records whose own offset or @TIMESTAMP is before this; implies --exit-at-end.
    /// With a time, partitions are read to their ends, because timestamps can be out of order
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true,
          conflicts_with_all = ["until", "group", "share"], help_heading = "Searching")]
    before: Option<String>,
}

/// What a record must satisfy before the jq filter sees it.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) range: Range,
    pub(super) criteria: Criteria,
}

impl SelectionArgs {
    pub(super) fn parse(&self, key_format: Option<NumberFormat>) -> Result<Selection, Failure> {
        let terms = Terms {
            text: self.text.as_deref(),
            key: self.key.as_deref(),
            header: self.header.as_deref(),
        };
        let criteria = Criteria::new(terms, key_format);
        let criteria = criteria.map_err(|invalid| Failure::Usage(format!("--{invalid}")))?;
        let since = self.since.as_deref().map(|text| bound("--since", text)).transpose()?;
        let before = self.before.as_deref().map(|text| bound("--before", text)).transpose()?;
        let range = Range { since, before };
        if range.is_reversed() {
            return Err(Failure::Usage("--before is earlier than --since".to_owned()));
        }
        Ok(Selection { range, criteria })
    }
}

/// Parses the value of `flag`, which is an offset or a time.
pub(super) fn bound(flag: &str, text: &str) -> Result<Bound, Failure> {
    match start_at(text, SystemClock.now()) {
        Ok(StartAt::Offset(offset)) => Ok(Bound::Offset(offset)),
        Ok(StartAt::Timestamp(time)) => Ok(Bound::Time(time)),
        Err(why) if text.starts_with('@') => Err(Failure::Usage(format!("{flag}: {why}"))),
        _ => Err(Failure::Usage(format!("{flag}: '{text}' is neither an offset nor @TIMESTAMP"))),
    }
}
