//! Parses the query parameters of the web console's API, and splits lists into pages.

use super::error::Error;
use crate::limits::console::{PAGE_ROWS_DEFAULT, PAGE_ROWS_MAX};
use axum::http::Uri;
use purlin_http::Params;
use serde::Serialize;
use std::ops::RangeInclusive;

/// The parameters of one request, with the console's defaults. An empty value counts as absent.
pub(super) struct QueryParams(Params);

fn invalid(error: &purlin_http::Error) -> Error {
    Error::BadRequest(error.message().to_owned())
}

impl QueryParams {
    /// Parses the query of `uri`. `known` has the names of the parameters that the route takes.
    pub(super) fn parse(uri: &Uri, known: &[&'static str]) -> Result<Self, Error> {
        let params = Params::parse(uri.query().unwrap_or_default(), known);
        Ok(Self(params.map_err(|error| invalid(&error))?.lenient()))
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.text(name).unwrap_or_default()
    }

    pub(super) fn number(
        &self,
        name: &str,
        range: RangeInclusive<usize>,
    ) -> Result<Option<usize>, Error> {
        self.0.number(name, range).map_err(|error| invalid(&error))
    }

    /// One of `choices`; the first by default.
    pub(super) fn choice(
        &self,
        name: &str,
        choices: &[&'static str],
    ) -> Result<&'static str, Error> {
        Ok(self.optional_choice(name, choices)?.unwrap_or(choices[0]))
    }

    pub(super) fn optional_choice(
        &self,
        name: &str,
        choices: &[&'static str],
    ) -> Result<Option<&'static str>, Error> {
        self.0.choice(name, choices).map_err(|error| invalid(&error))
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        self.0.flag(name).map_err(|error| invalid(&error))
    }

    /// The parameter `last`, which says how far back to look, such as `5m`.
    pub(super) fn window_ms(&self, max_ms: u64) -> Result<Option<u64>, Error> {
        let Some(last) = self.0.duration("last").map_err(|error| invalid(&error))? else {
            return Ok(None);
        };
        let ms = u64::try_from(last.as_millis()).ok().filter(|ms| (1_000..=max_ms).contains(ms));
        let cause = || format!("last must be from 1s to {}m", max_ms / 60_000);
        ms.map(Some).ok_or_else(|| Error::BadRequest(cause()))
    }

    pub(super) fn limit(&self) -> Result<usize, Error> {
        Ok(self.number("limit", 1..=PAGE_ROWS_MAX)?.unwrap_or(PAGE_ROWS_DEFAULT))
    }

    /// Returns a test of whether a name contains the `search` parameter, in any case. Without that
    /// parameter, every name passes.
    pub(super) fn search(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.text("search").map(|text| text.trim().to_lowercase());
        move |name| wanted.as_ref().is_none_or(|wanted| name.to_lowercase().contains(wanted))
    }

    /// The part of `all` that `skip` and `limit` select.
    pub(super) fn page<T>(&self, all: Vec<T>) -> Result<Page<T>, Error> {
        let skip = self.number("skip", 0..=u32::MAX as usize)?.unwrap_or(0);
        let total = all.len();
        let limit = self.limit()?;
        Ok(Page { total, skip, limit, items: all.into_iter().skip(skip).take(limit).collect() })
    }
}

/// One page of a list, as the API returns it.
#[derive(Serialize)]
pub(super) struct Page<T> {
    /// The length of the whole list.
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
