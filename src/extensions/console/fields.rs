//! Reads and validates the JSON body of a POST request to the web console.

use super::error::Error;
use crate::limits::console::{BODY_BYTES_MAX, NAME_BYTES_MAX};
use axum::body::Body;
use serde_json::{Map, Value};
use std::ops::RangeInclusive;

pub(super) async fn read(body: Body) -> Result<Value, Error> {
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| {
        Error::BadRequest(format!("the request is incomplete, or exceeds {BODY_BYTES_MAX} bytes"))
    })?;
    serde_json::from_slice(&bytes)
        .map_err(|error| Error::BadRequest(format!("the request is not JSON: {error}")))
}

/// The members of an object. `null` counts as absent.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(&'a Map<String, Value>);

fn invalid(name: &str, expected: &str) -> Error {
    Error::BadRequest(format!("{name:.80} must be {expected}"))
}

impl<'a> Fields<'a> {
    /// Rejects names other than `known`, so that a typo does not change what an action does.
    pub(super) fn of(value: &'a Value, known: &[&str]) -> Result<Self, Error> {
        let known_names = known.join(", ");
        let all = value.as_object();
        let all =
            all.ok_or_else(|| Error::BadRequest(format!("expected an object with {known_names}")))?;
        match all.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => {
                Err(Error::BadRequest(format!("unknown field {name:.40}; use {known_names}")))
            }
            None => Ok(Self(all)),
        }
    }

    /// Whether the object has this member, even if its value is `null`.
    pub(super) fn has(self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    fn get(self, name: &str) -> Option<&'a Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// A string of any length, also an empty one.
    pub(super) fn data(self, name: &str) -> Result<Option<&'a str>, Error> {
        self.get(name)
            .map(|value| value.as_str().ok_or_else(|| invalid(name, "a string")))
            .transpose()
    }

    /// A string that fits a Kafka request. An empty one counts as absent.
    pub(super) fn text(self, name: &str) -> Result<Option<&'a str>, Error> {
        match self.data(name)? {
            Some(text) if text.len() > NAME_BYTES_MAX => {
                Err(invalid(name, &format!("at most {NAME_BYTES_MAX} bytes")))
            }
            text => Ok(text.filter(|text| !text.is_empty())),
        }
    }

    /// Like `text`, but fails if the member is absent or empty.
    pub(super) fn required(self, name: &str) -> Result<&'a str, Error> {
        self.text(name)?.ok_or_else(|| invalid(name, "given"))
    }

    pub(super) fn flag(self, name: &str) -> Result<bool, Error> {
        self.get(name)
            .map_or(Some(false), Value::as_bool)
            .ok_or_else(|| invalid(name, "true or false"))
    }

    pub(super) fn number(
        self,
        name: &str,
        range: RangeInclusive<i64>,
    ) -> Result<Option<i64>, Error> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let expected = || format!("a whole number from {} to {}", range.start(), range.end());
        let number = value.as_i64().filter(|number| range.contains(number));
        number.map(Some).ok_or_else(|| invalid(name, &expected()))
    }

    /// A partition's number, or a count of partitions.
    pub(super) fn int(self, name: &str, min: i32) -> Result<Option<i32>, Error> {
        Ok(self.number(name, min.into()..=i32::MAX.into())?.map(|number| number as i32))
    }

    /// An offset or a time.
    pub(super) fn position(self, name: &str) -> Result<Option<i64>, Error> {
        self.number(name, 0..=i64::MAX)
    }

    pub(super) fn list(self, name: &str) -> Result<&'a [Value], Error> {
        match self.get(name) {
            None => Ok(&[]),
            Some(value) => Ok(value.as_array().ok_or_else(|| invalid(name, "a list"))?),
        }
    }

    /// An object whose values are strings or null.
    pub(super) fn pairs(self, name: &str) -> Result<Vec<(&'a str, Option<&'a str>)>, Error> {
        let Some(value) = self.get(name) else { return Ok(Vec::new()) };
        let all = value.as_object().ok_or_else(|| invalid(name, "an object"))?;
        let pair = |key: &'a String| match Self(all).data(key)? {
            value if key.len().max(value.map_or(0, str::len)) > NAME_BYTES_MAX => {
                Err(invalid(key, &format!("at most {NAME_BYTES_MAX} bytes")))
            }
            value => Ok((key.as_str(), value)),
        };
        all.keys().map(pair).collect()
    }
}
