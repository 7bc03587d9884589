//! Rewrites JSON to the bytes that Confluent's REST proxy produces. The proxy parses JSON into a
//! tree with the Java library Jackson 2, and writes the tree out again. With Jackson's default
//! settings, that has these effects:
//!
//! - A string has the fewest escapes, except that a character beyond U+FFFF is two escaped
//!   surrogates.
//! - A whole number keeps its digits. Any other becomes a double, in Java's notation.
//! - A repeated name keeps its first position and its last value.
//!
//! No tree is built here, because it would take many times the memory of its text.

use crate::error::quoted;
use crate::value::parse_float;
use crate::{Error, WorkBudget};
use std::io::Write as _;

/// The deepest nesting of objects that Jackson accepts.
const OBJECT_DEPTH_MAX: usize = 1000;

/// The byte positions in the output of one object member, `"name":value`.
#[derive(Clone, Copy)]
struct Member {
    start: usize,
    colon: usize,
    end: usize,
}

#[derive(Default)]
struct Writer {
    out: Vec<u8>,
    /// The members of all objects whose closing brace has not been read yet.
    members: Vec<Member>,
    /// For each open object, the index of its first member.
    open: Vec<usize>,
}

/// Rewrites `json` as Jackson would write it. It must be one valid JSON value.
pub(super) fn rewrite(json: &str, budget: &WorkBudget<'_>) -> Result<Vec<u8>, Error> {
    let mut writer = Writer { out: Vec::with_capacity(json.len()), ..Writer::default() };
    let mut rest = json.as_bytes();
    let mut last_string = 0;
    while let [byte, after @ ..] = rest {
        match byte {
            b'"' => {
                last_string = writer.out.len();
                rest = writer.string(after);
                continue;
            }
            b'-' | b'0'..=b'9' => {
                let is_part =
                    |byte: &&u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
                let start = json.len() - rest.len();
                let length = rest.iter().take_while(is_part).count();
                writer.number(&json[start..start + length])?;
                rest = &rest[length..];
                continue;
            }
            b'{' => writer.open_object()?,
            b':' => writer.begin_member(last_string),
            b'}' => writer.close_object(budget)?,
            _ => {}
        }
        if !byte.is_ascii_whitespace() {
            writer.out.push(*byte);
        }
        rest = after;
    }
    Ok(writer.out)
}

impl Writer {
    /// Writes the string whose opening quote precedes `rest`, and returns what follows it.
    fn string<'a>(&mut self, mut rest: &'a [u8]) -> &'a [u8] {
        self.out.push(b'"');
        loop {
            let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0xf0..);
            let (plain, special) =
                rest.split_at(rest.iter().position(is_special).unwrap_or(rest.len()));
            self.out.extend_from_slice(plain);
            rest = match special {
                [b'\\', b'u', a, b, c, d, after @ ..] => {
                    let digits = [a, b, c, d].map(|digit| char::from(*digit).to_digit(16));
                    self.unit(digits.into_iter().flatten().fold(0, |sum, digit| sum * 16 + digit));
                    after
                }
                [b'\\', b'/', after @ ..] => {
                    self.out.push(b'/');
                    after
                }
                [b'\\', letter, after @ ..] => {
                    self.out.extend([b'\\', *letter]);
                    after
                }
                [0xf0..=0xff, _, _, _, after @ ..] => {
                    let letter = str::from_utf8(&special[..4]).unwrap_or_default();
                    letter.encode_utf16().for_each(|unit| self.unit(unit.into()));
                    after
                }
                _ => {
                    self.out.push(b'"');
                    return special.get(1..).unwrap_or_default();
                }
            };
        }
    }

    /// Writes one unit of UTF-16.
    fn unit(&mut self, unit: u32) {
        let escaped = match char::from_u32(unit) {
            Some(letter @ ('"' | '\\')) => letter as u8,
            Some('\u{8}') => b'b',
            Some('\t') => b't',
            Some('\n') => b'n',
            Some('\u{c}') => b'f',
            Some('\r') => b'r',
            Some(letter @ ' '..) => {
                _ = write!(self.out, "{letter}");
                return;
            }
            _ => {
                _ = write!(self.out, "\\u{unit:04X}");
                return;
            }
        };
        self.out.extend([b'\\', escaped]);
    }

    fn number(&mut self, text: &str) -> Result<(), Error> {
        if !text.contains(['.', 'e', 'E']) {
            self.out.extend_from_slice(if text == "-0" { b"0" } else { text.as_bytes() });
            return Ok(());
        }
        // A number outside a double's range is refused. Jackson would store "Infinity" or 0.0,
        // which is a different value rather than a rounded one.
        let usual = text.parse().ok().filter(|value: &f64| value.is_normal());
        let value = usual.map_or_else(|| parse_float(text), Ok).map_err(|_| {
            let number = quoted(text);
            Error::Payload(format!("{number} is beyond the range of a double; send it as a string"))
        })?;
        write_double(&mut self.out, value);
        Ok(())
    }

    fn open_object(&mut self) -> Result<(), Error> {
        if self.open.len() == OBJECT_DEPTH_MAX {
            let cause = format!("objects are nested more than {OBJECT_DEPTH_MAX} deep");
            return Err(Error::Payload(cause));
        }
        self.open.push(self.members.len());
        Ok(())
    }

    /// Ends the last member of the innermost object, if that has any.
    fn end_member(&mut self, end: usize) {
        let first = self.open.last().copied().unwrap_or_default();
        if let Some(member) = self.members[first..].last_mut() {
            member.end = end;
        }
    }

    fn begin_member(&mut self, start: usize) {
        self.end_member(start.saturating_sub(1));
        let colon = self.out.len();
        self.members.push(Member { start, colon, end: colon });
    }

    fn close_object(&mut self, budget: &WorkBudget<'_>) -> Result<(), Error> {
        self.end_member(self.out.len());
        let first = self.open.pop().unwrap_or_default();
        let members = &mut self.members[first..];
        let Some(start) = members.first().map(|member| member.start) else { return Ok(()) };
        let name = |member: &Member| &self.out[member.start..member.colon];
        members.sort_unstable_by_key(|member| (name(member), member.start));
        if members.windows(2).any(|pair| name(&pair[0]) == name(&pair[1])) {
            let repeats = members.chunk_by(|previous, next| name(previous) == name(next));
            let mut kept: Vec<_> = repeats.map(|all| (all[0].start, all[all.len() - 1])).collect();
            kept.sort_unstable_by_key(|(index, _)| *index);
            let texts: Vec<_> =
                kept.iter().map(|(_, last)| &self.out[last.start..last.end]).collect();
            let text = texts.join(&b',');
            // The copy is charged to the budget, because each enclosing object with a repeated name
            // copies these bytes again.
            budget.spend(text.len() / 16);
            budget.check()?;
            self.out.truncate(start);
            self.out.extend(text);
        }
        self.members.truncate(first);
        Ok(())
    }
}

/// Writes `value` as `Double.toString` does since Java 19.
fn write_double(out: &mut Vec<u8>, value: f64) {
    let magnitude = value.abs();
    let shortest = format!("{magnitude:e}");
    // Java prints at least two significant digits. If two decimals are equally close to the value,
    // it takes the one whose last digit is even.
    let decimals = shortest.find('e').unwrap_or_default().saturating_sub(2).max(1);
    let nearest = format!("{magnitude:.decimals$e}");
    let text = if nearest.parse() == Ok(magnitude) { nearest } else { shortest };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let sign = if value.is_sign_negative() { "-" } else { "" };
    let digits = mantissa.replace('.', "");
    let digits = digits.trim_end_matches('0');
    _ = match exponent.parse::<i32>().unwrap_or_default() {
        power @ 0..7 => {
            let places = power.unsigned_abs() as usize + 1;
            let (whole, fraction) = digits.split_at(places.min(digits.len()));
            write!(out, "{sign}{whole:0<places$}.{fraction:0<1}")
        }
        power @ -3..0 => {
            write!(out, "{sign}0.{}{digits}", "0".repeat(power.unsigned_abs() as usize - 1))
        }
        power => write!(out, "{sign}{mantissa}E{power}"),
    };
}
