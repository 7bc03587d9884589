//! Describes how a table of text, such as a CSV file, writes nulls, numbers and times, and spells
//! the options for that in error messages.

use jiff::civil::{Date, Time};
use jiff::fmt::strtime;
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use std::fmt::Display;

/// The common date formats that error messages may suggest.
const DATE_FORMATS: [&str; 11] = [
    "%d/%m/%Y", "%m/%d/%Y", "%d.%m.%Y", "%Y/%m/%d", "%d-%m-%Y", "%m-%d-%Y", "%d-%b-%Y", "%d/%m/%y",
    "%m/%d/%y", "%d.%m.%y", "%d-%b-%y",
];
/// The times of day that may follow one of `DATE_FORMATS` in a suggestion.
const TIME_FORMATS: [&str; 5] = ["", " %H:%M", " %H:%M:%S%.f", " %I:%M %p", " %I:%M:%S %p"];

/// Whether the user gives options as flags or in a pipeline file. Messages spell options in the
/// same way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Syntax {
    #[default]
    Flags,
    PipelineFile,
}

impl Syntax {
    /// Spells an option's name for a message. `name` is the setting's name, such as `decimal_mark`.
    pub fn name(self, name: &str) -> String {
        match (self, name) {
            (Self::Flags, "delimiter") => "--csv-delimiter".to_owned(),
            (Self::Flags, _) => format!("--{}", name.replace('_', "-")),
            (Self::PipelineFile, _) => format!("`{name}`"),
        }
    }

    /// Spells an option with a value that needs no quotes.
    pub fn unquoted_option(self, name: &str, value: impl Display) -> String {
        match self {
            Self::Flags => format!("{} {value}", self.name(name)),
            Self::PipelineFile => format!("{name} = {value}"),
        }
    }

    /// Spells a boolean option that is turned on.
    pub fn enabled_option(self, name: &str) -> String {
        if self == Self::Flags { self.name(name) } else { self.unquoted_option(name, true) }
    }

    /// Spells an option with a text value, which is quoted where necessary.
    pub fn text(self, name: &str, value: &str) -> String {
        let is_plain =
            |character: char| character.is_ascii_alphanumeric() || "-_./,".contains(character);
        match self {
            Self::Flags if value.starts_with('-') => format!("{}={value}", self.name(name)),
            Self::Flags if value.chars().all(is_plain) => self.unquoted_option(name, value),
            Self::Flags => {
                self.unquoted_option(name, format!("'{}'", value.replace('\'', r"'\''")))
            }
            Self::PipelineFile => self.unquoted_option(name, serde_json::Value::from(value)),
        }
    }

    /// Joins two options that the user must give together.
    pub fn both(self, first_option: &str, second_option: &str) -> String {
        if self == Self::Flags {
            format!("{first_option} {second_option}")
        } else {
            format!("{first_option} and {second_option}")
        }
    }

    /// Spells an option with a list of values.
    pub fn list(self, name: &str, values: &[String]) -> String {
        match self {
            Self::Flags => self.text(name, &values.join(",")),
            Self::PipelineFile => self.unquoted_option(name, serde_json::Value::from(values)),
        }
    }
}

/// The character before the fraction of a number. If it is a point, a comma may separate thousands,
/// and the other way round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        match text {
            "." | "point" => Ok(Self::Point),
            "," | "comma" => Ok(Self::Comma),
            _ => Err("must be a point or a comma"),
        }
    }

    pub fn as_str(self) -> &'static str {
        if self == Self::Point { "." } else { "," }
    }

    /// Rewrites a number that uses this mark as plain digits with a point. `None` if `text` is no
    /// such number.
    pub fn number(self, text: &str) -> Option<String> {
        let is_digits =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (mantissa, exponent) =
            unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
        let (whole, fraction) = match mantissa.split_once(self.as_str()) {
            Some(("", fraction)) => ("0", Some(fraction)),
            Some((whole, fraction)) => (whole, Some(fraction)),
            None => (mantissa, None),
        };
        let mut groups = whole.split(['.', ',', ' ', '\'', '’', '\u{a0}', '\u{202f}']);
        let first = groups.next().filter(|first| is_digits(first))?;
        let is_valid = (first == whole || (first.len() <= 3 && !first.starts_with('0')))
            && groups.all(|group| group.len() == 3 && is_digits(group))
            && fraction.is_none_or(is_digits)
            && exponent.get(1..).is_none_or(|power| power.parse::<i32>().is_ok());
        is_valid.then(|| {
            let mut plain = String::from(if text.starts_with('-') { "-" } else { "" });
            plain.extend(whole.chars().filter(char::is_ascii_digit));
            plain.extend(fraction.iter().flat_map(|fraction| [".", fraction]));
            plain + exponent
        })
    }
}

/// Reads a format of dates or times, as `strptime` takes it.
pub fn parse_time_format(text: &str) -> Result<String, &'static str> {
    let sample = jiff::Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC);
    let is_readable = strtime::format(text, &sample)
        .is_ok_and(|formatted| TimeParts::read(text, &formatted).is_some());
    is_readable.then(|| text.to_owned()).ok_or(
        "must be a whole date or a time in the terms of strptime, such as %d/%m/%Y or %m/%d/%y %I:%M %p",
    )
}

pub fn parse_time_zone(text: &str) -> Result<TimeZone, &'static str> {
    if text.eq_ignore_ascii_case("UTC") {
        return Ok(TimeZone::UTC);
    }
    // A zone such as `UTC+1` is refused, because POSIX reads it as an hour west of UTC, which is
    // rarely what is meant.
    let is_posix =
        text.starts_with(char::is_alphabetic) && text.contains(['+', '-']) && !text.contains('/');
    let zone = DateTimeParser::new().parse_time_zone(text).ok().filter(|_| !is_posix);
    zone.ok_or(
        "must be UTC, an offset such as +01:00, or a zone of this system such as Europe/Paris",
    )
}

/// The user's options for reading the cells of a table.
#[derive(Debug, Clone, Default)]
pub struct CellFormat {
    /// The cell texts that stand for null.
    pub nulls: Vec<String>,
    /// Without a mark, numbers have a point, and no separators.
    pub decimal_mark: Option<DecimalMark>,
    /// The `strptime` formats that are tried, in order, before ISO 8601.
    pub time_formats: Vec<String>,
    /// The zone of times that have no offset.
    pub time_zone: Option<TimeZone>,
    /// How error messages spell these options.
    pub syntax: Syntax,
}

impl CellFormat {
    pub fn is_null(&self, text: &str) -> bool {
        self.nulls.iter().any(|marker| marker == text.trim())
    }

    /// Whether these options make [`Self::plain`] rewrite any numbers or times.
    pub fn converts(&self) -> bool {
        self.decimal_mark.is_some() || !self.time_formats.is_empty() || self.time_zone.is_some()
    }

    /// The format in which to read cells after [`Self::plain`] has rewritten them. It keeps the
    /// null markers, but no options for numbers or times.
    pub fn converted(&self) -> Self {
        Self { nulls: self.nulls.clone(), syntax: self.syntax, ..Self::default() }
    }

    /// Rewrites a cell of unknown type as plain digits or ISO 8601, if it is a number or a time in
    /// this format.
    pub fn plain(&self, text: &str) -> Option<String> {
        // Text with three points, a leading plus or an inner space counts as a number only if it
        // has a fraction. Otherwise it is more likely an IP address or a telephone number.
        let resembles_address_or_phone =
            text.matches('.').count() == 3 || text.starts_with('+') || text.trim().contains(' ');
        let may_be_number = !resembles_address_or_phone
            || self.decimal_mark.is_some_and(|mark| text.matches(mark.as_str()).count() == 1);
        let number = || self.decimal_mark.filter(|_| may_be_number)?.number(text.trim());
        self.plain_time(text).or_else(number)
    }

    /// Rewrites a time as ISO 8601, if the user's formats read it unambiguously, or if it is a
    /// local ISO time and the user gave a zone.
    pub(super) fn plain_time(&self, text: &str) -> Option<String> {
        let local = || {
            TimeParts::iso(text).filter(|moment| moment.time.is_some() && moment.offset.is_none())
        };
        let moment = self
            .moment(text.trim())
            .filter(|_| !self.is_ambiguous(text.trim()))
            .or_else(|| self.time_zone.as_ref().and(local()))?;
        match &self.time_zone {
            Some(zone) if moment.time.is_some() => moment.in_zone(zone).0.to_iso(),
            _ => moment.to_iso(),
        }
    }

    /// Parses `text` with the first of the user's time formats that fits.
    pub(super) fn moment(&self, text: &str) -> Option<TimeParts> {
        self.time_formats.iter().find_map(|format| TimeParts::read(format, text))
    }

    /// Whether two of the user's formats read text as different times.
    pub(super) fn is_ambiguous(&self, text: &str) -> bool {
        let mut readings =
            self.time_formats.iter().filter_map(|format| TimeParts::read(format, text));
        self.time_formats.len() > 1
            && readings.next().is_some_and(|first| readings.any(|reading| reading != first))
    }

    /// Suggests the options that would read `text` as a time. Empty if no usual format fits.
    pub(super) fn advise_on_time(&self, text: &str) -> String {
        let formats =
            DATE_FORMATS.iter().flat_map(|date| TIME_FORMATS.map(|time| [date, time].concat()));
        let others = ["%I:%M %p", "%I:%M:%S %p", "%Y%m%d%H%M%S"].map(str::to_owned);
        let seconds = (text.len() == 10).then(|| "%s".to_owned());
        let advise = |format: String| {
            let meaning = TimeParts::read(&format, text)?.to_iso()?;
            Some(format!(
                "; if it means {meaning}, use {}",
                self.syntax.text("time_format", &format)
            ))
        };
        formats.chain(others).chain(seconds).filter_map(advise).collect()
    }

    /// Suggests the options that would read `text` as a number that `fits` accepts. Empty if there
    /// are none.
    pub(super) fn advise_on_number(&self, text: &str, fits: fn(&str) -> bool) -> String {
        let advise = |mark: DecimalMark| {
            let meaning = mark
                .number(text)
                .filter(|number| fits(number) && Some(mark) != self.decimal_mark)?;
            let option = self.syntax.text("decimal_mark", mark.as_str());
            Some(format!("; if it means {meaning:.40}, use {option}"))
        };
        [DecimalMark::Comma, DecimalMark::Point].into_iter().filter_map(advise).collect()
    }
}

/// The parts of a time that a cell has.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct TimeParts {
    date: Option<Date>,
    time: Option<Time>,
    offset: Option<Offset>,
}

impl TimeParts {
    /// Parses `text` with a `strptime` format.
    fn read(format: &str, text: &str) -> Option<Self> {
        let parts = strtime::parse(format, text).ok()?;
        let moment = match parts.to_timestamp().map(|instant| Offset::UTC.to_datetime(instant)) {
            Ok(utc) => {
                Self { date: Some(utc.date()), time: Some(utc.time()), offset: Some(Offset::UTC) }
            }
            Err(_) => {
                let has_date =
                    parts.year().is_some() || parts.month().is_some() || parts.day().is_some();
                let date = if has_date { Some(parts.to_date().ok()?) } else { None };
                Self { date, time: parts.hour().and_then(|_| parts.to_time().ok()), offset: None }
            }
        };
        // A year before 1000 is refused, because `%Y` also accepts the two digits of a short year.
        moment.date.map_or(moment.time.is_some(), |date| date.year() >= 1000).then_some(moment)
    }

    /// Parses ISO 8601, also as databases write it: `2026-03-01 12:00:00+00`, or `2026-03-01
    /// 12:00:00 UTC`.
    pub(super) fn iso(text: &str) -> Option<Self> {
        let (text, utc) =
            text.strip_suffix(" UTC").map_or((text, None), |local| (local, Some(Offset::UTC)));
        // SQL Server puts a space before the offset.
        let joined =
            || Pieces::parse(&text.replace(" +", "+").replace(" -", "-")).map(Pieces::into_owned);
        let pieces = Pieces::parse(text).or_else(|_| joined()).ok()?;
        let offset = pieces.to_numeric_offset().or(utc);
        Some(Self { date: Some(pieces.date()), time: pieces.time(), offset })
    }

    pub(super) fn has_offset(self) -> bool {
        self.offset.is_some()
    }

    /// Gives a local time its offset, and says whether a change of the clocks makes that uncertain.
    pub(super) fn in_zone(self, zone: &TimeZone) -> (Self, bool) {
        let (Some(date), None) = (self.date, self.offset) else { return (self, false) };
        let time = self.time.unwrap_or_default();
        let (offset, is_uncertain) =
            match zone.to_ambiguous_timestamp(date.to_datetime(time)).offset() {
                AmbiguousOffset::Unambiguous { offset } => (offset, false),
                AmbiguousOffset::Gap { before, .. } | AmbiguousOffset::Fold { before, .. } => {
                    (before, true)
                }
            };
        (Self { time: Some(time), offset: Some(offset), ..self }, is_uncertain)
    }

    /// Sets the time of day to midnight if there is none.
    pub(super) fn with_midnight(self) -> Self {
        Self { time: Some(self.time.unwrap_or_default()), ..self }
    }

    /// Formats the parts that are present as in RFC 3339.
    pub(super) fn to_iso(self) -> Option<String> {
        let (Some(date), Some(time)) = (self.date, self.time) else {
            return self
                .date
                .map(|date| date.to_string())
                .or(self.time.map(|time| time.to_string()));
        };
        let local = date.to_datetime(time);
        Some(match self.offset.map(Offset::seconds) {
            None => local.to_string(),
            Some(seconds) if seconds == 0 || seconds % 60 != 0 => {
                format!(
                    "{}Z",
                    local.checked_sub(jiff::SignedDuration::from_secs(seconds.into())).ok()?
                )
            }
            Some(seconds) => {
                let sign = if seconds < 0 { '-' } else { '+' };
                let minutes = seconds.abs() / 60;
                format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60)
            }
        })
    }
}
