//! Reads JSON in one pass, and skips the objects whose text the caller knows. This module does no
//! I/O.
//!
//! An Iceberg catalog returns all of a table's snapshots for each commit. Comparing their text with
//! that of the last response costs far less than parsing it.

use serde::de::{DeserializeOwned, IgnoredAny};

/// A position in JSON text. Its methods return `None` for invalid JSON.
pub(super) struct Cursor<'a> {
    rest: &'a str,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: text.trim_ascii_start() }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Moves past `text`, if that comes next.
    pub(super) fn skip(&mut self, text: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(text) else { return false };
        *self = Self::new(rest);
        true
    }

    /// The next value, with its text.
    pub(super) fn parse<T: DeserializeOwned>(&mut self) -> Option<(T, &'a str)> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter();
        let value = values.next()?.ok()?;
        let (text, rest) = self.rest.split_at(values.byte_offset());
        *self = Self::new(rest);
        Some((value, text))
    }

    /// The text of the next value.
    pub(super) fn text(&mut self) -> Option<&'a str> {
        self.parse().map(|(IgnoredAny, text)| text)
    }

    /// Reads an array, or null. `item` must move past one value.
    pub(super) fn array(&mut self, item: &mut dyn FnMut(&mut Self) -> Option<()>) -> Option<()> {
        if self.skip("null") { Some(()) } else { self.sequence("[", "]", item) }
    }

    /// Reads an object. `member` gets each key, and must move past its value.
    pub(super) fn object(
        &mut self,
        member: &mut dyn FnMut(String, &mut Self) -> Option<()>,
    ) -> Option<()> {
        self.sequence("{", "}", &mut |cursor| {
            let (key, _) = cursor.parse()?;
            cursor.skip(":").then_some(())?;
            member(key, cursor)
        })
    }

    fn sequence(
        &mut self,
        open: &str,
        close: &str,
        item: &mut dyn FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        let mut separator = "";
        self.skip(open).then_some(())?;
        while !self.skip(close) {
            self.skip(separator).then_some(())?;
            item(self)?;
            separator = ",";
        }
        Some(())
    }
}
