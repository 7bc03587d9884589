//! Parses and validates the query parameters of an HTTP request.

use crate::Error;
use percent_encoding::percent_decode_str;
use purlin_base::ordered::CollectTree as _;
use purlin_settings::config::units;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_secs(30);

/// The parameters of one request, in their order. A parameter with an empty value counts as given.
#[derive(Debug, Default)]
pub struct Params(Vec<(&'static str, Vec<u8>)>);

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(&text.replace('+', " ")).collect()
}

fn utf8<'a>(name: &str, value: &'a [u8]) -> Result<&'a str, Error> {
    str::from_utf8(value).map_err(|_| Error::bad_request(format!("{name} is not UTF-8")))
}

impl Params {
    /// Rejects names other than `known`, so that a typo does not pass unnoticed.
    pub fn parse(query: &str, known: &[&'static str]) -> Result<Self, Error> {
        let mut all = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = percent_decode_str(name).decode_utf8_lossy();
            let Some(name) = known.iter().find(|known| **known == name) else {
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                let message = format!("unknown parameter {name:.40}; this resource takes {known}");
                return Err(Error::bad_request(message));
            };
            all.push((*name, decode(value)));
        }
        Ok(Self(all))
    }

    /// Reads the parameters as an HTML form means them: the last value of a name counts, an empty
    /// one is absent, and bytes that are not UTF-8 are replaced. [`Self::text`] cannot fail
    /// afterwards.
    #[must_use]
    pub fn lenient(self) -> Self {
        let last: BTreeMap<_, _> = self.0.into_iter().collect_tree();
        let non_empty = last.into_iter().filter(|(_, value)| !value.is_empty());
        Self(
            non_empty
                .map(|(name, value)| (name, String::from_utf8_lossy(&value).as_bytes().to_vec()))
                .collect(),
        )
    }

    pub fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// The values of a parameter that may be repeated.
    pub fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.0
            .iter()
            .filter(move |(param_name, _)| *param_name == name)
            .map(|(_, value)| value.as_slice())
    }

    pub fn texts(&self, name: &str) -> Result<Vec<&str>, Error> {
        self.all(name).map(|value| utf8(name, value)).collect()
    }

    /// The value of a parameter that may be given once.
    pub fn bytes(&self, name: &str) -> Result<Option<&[u8]>, Error> {
        let mut values = self.all(name);
        match (values.next(), values.next()) {
            (value, None) => Ok(value),
            _ => Err(Error::bad_request(format!("{name} is given more than once"))),
        }
    }

    pub fn text(&self, name: &str) -> Result<Option<&str>, Error> {
        self.bytes(name)?.map(|value| utf8(name, value)).transpose()
    }

    pub fn number(&self, name: &str, range: RangeInclusive<usize>) -> Result<Option<usize>, Error> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let number = text.trim().parse().ok().filter(|number| range.contains(number));
        number.map(Some).ok_or_else(|| {
            let (min, max) = range.into_inner();
            Error::bad_request(format!("{name} must be a whole number from {min} to {max}"))
        })
    }

    pub fn choice(
        &self,
        name: &str,
        choices: &[&'static str],
    ) -> Result<Option<&'static str>, Error> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        choices.iter().copied().find(|choice| *choice == text).map(Some).ok_or_else(|| {
            Error::bad_request(format!("{name} must be one of {}", choices.join(", ")))
        })
    }

    /// Reads a boolean. A name without a value counts as `true`.
    pub fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.text(name)? == Some("") || self.choice(name, &["false", "true"])? == Some("true"))
    }

    /// A duration with a unit, or `0`.
    pub fn duration(&self, name: &str) -> Result<Option<Duration>, Error> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let ms = if text == "0" { Some(0) } else { units::duration_ms(text) };
        ms.map(|ms| Some(Duration::from_millis(ms))).ok_or_else(|| {
            Error::bad_request(format!("{name} must be a duration with a unit, as in 500ms or 3s"))
        })
    }

    /// The parameter `wait`: how long the request may wait for records. It is zero by default.
    pub fn wait(&self) -> Result<Duration, Error> {
        let wait = self.duration("wait")?.unwrap_or_default();
        if wait > WAIT_MAX {
            return Err(Error::bad_request(format!("wait may be at most {WAIT_MAX:?}")));
        }
        Ok(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Params {
        Params::parse(query, &["key", "wait"]).expect("known names")
    }

    #[test]
    fn values_are_bytes_and_may_be_empty() {
        let key = |query| parse(query).bytes("key").expect("given once").map(<[u8]>::to_vec);
        assert_eq!(key("k%65y=a+b%2B%ff=%"), Some(b"a b+\xff=%".to_vec()));
        assert_eq!((key("&key=&"), key("")), (Some(Vec::new()), None));
        assert!(parse("key=%ff").text("key").is_err());
        assert!(parse("key=a&key=b").bytes("key").is_err());
        assert!(
            Params::parse("kye=a", &["key"]).is_err_and(|error| error.message().contains("kye"))
        );
    }

    #[test]
    fn a_form_may_repeat_a_name_or_leave_it_empty() {
        let form = parse("key=a&wait=1s&key=b+%ff&wait=").lenient();
        assert_eq!(form.text("key").ok(), Some(Some("b \u{fffd}")));
        assert_eq!(form.flag("wait").ok(), Some(false));
    }

    #[test]
    fn a_wait_needs_a_unit_and_is_bounded() {
        let wait = |text| parse(&format!("wait={text}")).wait().ok().map(|wait| wait.as_millis());
        assert_eq!(["0", "1.5s", "30s"].map(wait), [Some(0), Some(1_500), Some(30_000)]);
        assert_eq!(["3", "31s", "-1s", ""].map(wait), [None; 4]);
    }
}
