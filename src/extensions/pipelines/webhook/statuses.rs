//! What each HTTP status in a webhook's response means for the record that was sent.

use crate::error::Error;
use crate::settings::Settings;
use std::collections::BTreeMap;

const KEY: &str = "statuses";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The record was delivered.
    Done,
    /// The receiver refuses the record, which becomes a dead letter or stops the pipeline.
    Bad,
    /// The record is sent again later.
    Retry,
    /// The pipeline stops before the record.
    Stop,
}

/// The setting `statuses`. A status outranks its class, and both outrank the defaults.
#[derive(Clone, Default)]
pub(super) struct Statuses {
    /// The meanings of individual statuses, such as 409.
    single: BTreeMap<u16, Meaning>,
    /// The meanings of classes such as `5xx`, by their first digit.
    classes: BTreeMap<u16, Meaning>,
}

impl Statuses {
    pub(super) fn parse(settings: &mut Settings<'_>) -> Result<Self, Error> {
        let mut statuses = Self::default();
        for (status, meaning) in settings.pairs(KEY)?.unwrap_or_default() {
            statuses.add(&status, &meaning).map_err(|cause| {
                let example = r#"{ 409 = "done", 410 = "stop", 5xx = "retry" }"#;
                settings.invalid(KEY, format!("{cause}, as in {example}"))
            })?;
        }
        Ok(statuses)
    }

    fn add(&mut self, status: &str, meaning: &str) -> Result<(), &'static str> {
        let meaning = match meaning {
            "done" => Meaning::Done,
            "bad" => Meaning::Bad,
            "retry" => Meaning::Retry,
            "stop" => Meaning::Stop,
            _ => return Err(r#"must give each status "done", "bad", "retry" or "stop""#),
        };
        let digit = |byte: u8| u16::from(byte - b'0');
        match *status.as_bytes() {
            [class @ b'2'..=b'5', b'x', b'x'] => self.classes.insert(digit(class), meaning),
            [class @ b'2'..=b'5', tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
                self.single.insert(100 * digit(class) + 10 * digit(tens) + digit(ones), meaning)
            }
            _ => return Err("must name statuses from 200 to 599, or their classes"),
        };
        Ok(())
    }

    pub(super) fn meaning(&self, status: u16) -> Meaning {
        let default = match status {
            200..=299 => Meaning::Done,
            400 | 413 | 415 | 422 => Meaning::Bad,
            _ => Meaning::Retry,
        };
        let chosen = self.single.get(&status).or(self.classes.get(&(status / 100)));
        chosen.copied().unwrap_or(default)
    }
}
