//! Query parameters, and the paging of lists.

use super::error::Error;
use crate::limits::console::{PAGE_ROWS_DEFAULT, PAGE_ROWS_MAX};
use axum::extract::Query;
use axum::http::Uri;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The parameters of one request. An empty value counts as absent.
pub(super) struct Params(BTreeMap<String, String>);

impl Params {
    /// Rejects names other than `known`, so that a typo does not pass for a filter.
    pub(super) fn parse(uri: &Uri, known: &[&str]) -> Result<Self, Error> {
        let Query(all) = Query::<BTreeMap<String, String>>::try_from_uri(uri)
            .map_err(|rejection| Error::BadRequest(rejection.body_text()))?;
        match all.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => Err(Error::BadRequest(format!(
                "unknown parameter {name:.40}; this resource takes {}",
                if known.is_empty() { "none".to_owned() } else { known.join(", ") }
            ))),
            None => Ok(Self(all)),
        }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn number(
        &self,
        name: &str,
        range: RangeInclusive<usize>,
    ) -> Result<Option<usize>, Error> {
        let Some(text) = self.text(name) else { return Ok(None) };
        match text.trim().parse() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(Error::BadRequest(format!(
                "{name} must be a whole number from {} to {}",
                range.start(),
                range.end()
            ))),
        }
    }

    /// One of `choices`; the first by default.
    pub(super) fn choice(
        &self,
        name: &str,
        choices: &[&'static str],
    ) -> Result<&'static str, Error> {
        let given = self.text(name);
        let found = choices.iter().find(|choice| given.is_none_or(|given| given == **choice));
        found.copied().ok_or_else(|| {
            Error::BadRequest(format!("{name} must be one of {}", choices.join(", ")))
        })
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.choice(name, &["false", "true"])? == "true")
    }

    pub(super) fn limit(&self) -> Result<usize, Error> {
        Ok(self.number("limit", 1..=PAGE_ROWS_MAX)?.unwrap_or(PAGE_ROWS_DEFAULT))
    }

    /// Whether a name contains `search`, in any case.
    pub(super) fn search(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.text("search").map(|text| text.trim().to_lowercase());
        move |name| wanted.as_ref().is_none_or(|wanted| name.to_lowercase().contains(wanted))
    }

    /// The part of `all` that `skip` and `limit` select.
    pub(super) fn page<T>(&self, all: Vec<T>) -> Result<Page<T>, Error> {
        let skip = self.number("skip", 0..=u32::MAX as usize)?.unwrap_or(0);
        let (total, limit) = (all.len(), self.limit()?);
        Ok(Page { total, skip, limit, items: all.into_iter().skip(skip).take(limit).collect() })
    }
}

#[derive(Serialize)]
pub(super) struct Page<T> {
    total: usize,
    skip: usize,
    limit: usize,
    pub(super) items: Vec<T>,
}

impl<T> Page<T> {
    pub(super) fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        let Self { total, skip, limit, items } = self;
        Page { total, skip, limit, items: items.into_iter().map(convert).collect() }
    }
}
