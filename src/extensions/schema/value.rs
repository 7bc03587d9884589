//! The values that are encoded with a schema or decoded by one, and the exact parsing of their
//! numbers.

use super::cell_format::CellFormat;
use super::decimal::Decimal;
use super::document::write_string;
use std::fmt::{Debug, Display, Write as _};
use std::ops::{Deref, DerefMut};
use std::str::FromStr;

/// A decoded value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Json {
    /// The JSON text, on one line.
    pub text: String,
    /// The ascending offsets in `text` of strings that stand for numbers, such as decimals.
    pub numbers: Vec<u32>,
}

/// A value to encode.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// JSON with the types of the schema.
    Json(&'a [u8]),
    /// A row of a table such as a CSV file, as a JSON object of strings. `key_column` is the column
    /// that holds the record's key, for which the schema need not have a field.
    Row { json: &'a [u8], key_column: Option<&'a str>, format: &'a CellFormat },
    /// One cell, as the whole value or as the field with its column's name.
    Cell { name: &'a str, text: &'a str, format: &'a CellFormat },
}

/// An encoded value.
#[derive(Clone, Debug)]
pub struct Encoded {
    pub bytes: Vec<u8>,
    /// A warning about the first field that is valid, but probably a mistake.
    pub warning: Option<String>,
}

impl Json {
    /// Appends a number as a JSON string. This is for numbers that JSON readers would otherwise
    /// round or refuse.
    pub(super) fn push_quoted_number(&mut self, number: impl Display) {
        self.numbers.push(self.text.len() as u32);
        _ = write!(self.text, "\"{number}\"");
    }

    /// Appends a number in its shortest exact form.
    pub fn push_float(&mut self, value: impl Into<f64> + Debug + Copy) {
        match value.into() {
            wide if wide.is_nan() => self.push_quoted_number("NaN"),
            f64::INFINITY => self.push_quoted_number("Infinity"),
            f64::NEG_INFINITY => self.push_quoted_number("-Infinity"),
            _ => _ = write!(self.text, "{value:?}"),
        }
    }

    /// Makes the last value, which begins at `start`, the only member of an object.
    pub(super) fn wrap(&mut self, start: usize, key: &str) {
        let mut opening = String::from("{");
        write_string(&mut opening, key);
        opening.push(':');
        self.text.insert_str(start, &opening);
        self.text.push('}');
        let within = self.numbers.iter_mut().rev().take_while(|at| **at as usize >= start);
        within.for_each(|at| *at += opening.len() as u32);
    }
}

impl From<String> for Json {
    fn from(text: String) -> Self {
        Self { text, numbers: Vec::new() }
    }
}

impl Deref for Json {
    type Target = String;

    fn deref(&self) -> &String {
        &self.text
    }
}

impl DerefMut for Json {
    fn deref_mut(&mut self) -> &mut String {
        &mut self.text
    }
}

/// Parses a float or a double. A number with a fraction is rounded to the nearest value, but a
/// whole number must keep its value, and no number may be rounded to zero or infinity. The error
/// says what was expected.
pub fn parse_float<F: FromStr + Into<f64> + Debug + Copy>(text: &str) -> Result<F, String> {
    let name = if size_of::<F>() == 4 { "float" } else { "double" };
    let value: F = text.parse().map_err(|_| format!("a {name}"))?;
    let wide: f64 = value.into();
    let is_zero = || {
        !text
            .bytes()
            .take_while(|byte| !b"eE".contains(byte))
            .any(|byte| matches!(byte, b'1'..=b'9'))
    };
    if matches!(text, "NaN" | "Infinity" | "-Infinity") {
        return Ok(value);
    }
    if !wide.is_finite() || (wide == 0.0 && !is_zero()) {
        return Err(format!("a {name} within its range"));
    }
    // A number that ends in `.0` counts as whole, because data frame libraries write whole numbers
    // that way.
    let text = text.strip_suffix(".0").unwrap_or(text);
    let exact_digits = if size_of::<F>() == 4 { f32::DIGITS } else { f64::DIGITS };
    if text.len() > exact_digits as usize && !text.contains(['.', 'e', 'E']) {
        let whole = |text: &str| Decimal::parse(text)?.rescaled(0);
        if whole(text) != whole(&format!("{wide:.0}"))
            && whole(text) != whole(&format!("{value:?}"))
        {
            return Err(format!("a number that a {name} holds exactly, such as {wide:.0}"));
        }
    }
    Ok(value)
}

/// Whether `text` prints as the same number after it is parsed as `F`, a float or a double.
pub(super) fn round_trips_as<F: FromStr + Debug>(text: &str) -> bool {
    let printed = text.parse::<F>().ok().and_then(|value| Decimal::parse(&format!("{value:?}")));
    printed.zip(Decimal::parse(text)).is_some_and(|(printed, given)| printed.has_value_of(given))
}

/// Reads a whole number, also as data frames write it: `1.0` or `1e3`.
pub(super) fn parse_integer(text: &str) -> Option<i128> {
    text.parse().ok().or_else(|| parse_unscaled(text, 0))
}

/// Reads a decimal, multiplied by ten to the power of `scale`. `None` if that would lose digits.
pub fn parse_unscaled(text: &str, scale: u8) -> Option<i128> {
    // Plain digits need no allocation.
    let plain = || {
        let digits = text.strip_prefix('-').unwrap_or(text);
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let zeros = usize::from(scale).checked_sub(fraction.len())?;
        if whole.is_empty() || whole.len() + usize::from(scale) > i128::MAX.ilog10() as usize {
            return None;
        }
        let mut value = 0;
        for digit in whole.bytes().chain(fraction.bytes()) {
            value = value * 10 + i128::from(char::from(digit).to_digit(10)?);
        }
        value *= 10i128.pow(zeros as u32);
        Some(if digits.len() < text.len() { -value } else { value })
    };
    plain().or_else(|| Decimal::parse(text)?.rescaled(scale.into())?.try_into().ok())
}
