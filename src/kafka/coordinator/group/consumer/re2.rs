//! Translates RE2's syntax, as Kafka's RE2/J reads it, into that of the `regex-automata` crate
//! ("the engine"), which matches subscription patterns against topic names.
//!
//! Groups and operators are alike in both, and are left for the engine to check. Escapes, classes
//! and braces differ, so they are parsed here. A class keeps only its ASCII members, because topic
//! names are ASCII.

/// A class without members.
const EMPTY_CLASS: &str = r"[^\x00-\xFF]";

/// Translates an RE2 pattern into the engine's syntax. Returns `None` if an escape or a character
/// class is not valid.
pub(super) fn to_rust(pattern: &str) -> Option<String> {
    let mut translator =
        Translator { rest: pattern, translation: String::with_capacity(pattern.len()) };
    while !translator.rest.is_empty() {
        translator.translate_token()?;
    }
    Some(translator.translation)
}

struct Translator<'a> {
    /// The part of the RE2 pattern that has yet to be read.
    rest: &'a str,
    /// The translation so far.
    translation: String,
}

impl<'a> Translator<'a> {
    /// Consumes `prefix` if the input starts with it, and returns whether it did.
    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(taken)
    }

    /// Takes the text before `end`, and skips `end`.
    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    fn next_char(&mut self) -> Option<char> {
        let ch = self.rest.chars().next()?;
        self.take(ch.len_utf8())?;
        Some(ch)
    }

    /// Moves the next `bytes` bytes of the input to the translation unchanged.
    fn copy(&mut self, bytes: usize) -> Option<()> {
        let text = self.take(bytes)?;
        self.translation.push_str(text);
        Some(())
    }

    fn push_literal(&mut self, ch: char) {
        if ch.is_ascii() && !ch.is_ascii_alphanumeric() {
            self.translation.push_str(&format!(r"\x{:02X}", u32::from(ch)));
        } else {
            self.translation.push(ch);
        }
    }

    /// Translates the next character, escape or character class.
    fn translate_token(&mut self) -> Option<()> {
        match self.rest.as_bytes() {
            [b'\\', b'p' | b'P', ..] => self.translate_unicode_class()?,
            [b'\\', b'A' | b'z' | b'b' | b'B' | b'd' | b'D' | b's' | b'S' | b'w' | b'W', ..] => {
                self.copy(2)?;
            }
            [b'\\', b'C', ..] => {
                self.take(2)?;
                self.translation.push_str("(?s:.)");
            }
            [b'\\', b'Q', ..] => {
                self.take(2)?;
                let quoted = self.take_until(r"\E").or_else(|| self.take(self.rest.len()))?;
                quoted.chars().for_each(|ch| self.push_literal(ch));
            }
            [b'[', ..] => self.translate_class()?,
            [b'{', ..] if is_repetition_count(self.rest) => self.copy(1)?,
            [b'\\' | b'{', ..] => {
                let ch = self.take_literal()?;
                self.push_literal(ch);
            }
            _ => match after_group_name(self.rest) {
                Some(rest) => {
                    self.rest = rest;
                    self.translation.push('(');
                }
                None => {
                    let ch = self.next_char()?;
                    self.translation.push(ch);
                }
            },
        }
        Some(())
    }

    /// Takes a character, or an escape that stands for one.
    fn take_literal(&mut self) -> Option<char> {
        if !self.skip(r"\") {
            return self.next_char();
        }
        let octal_digits =
            self.rest.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        // An octal escape starts with 0 or has several digits. A single digit other than 0 would be
        // a back reference, which is rejected below.
        if octal_digits > 1 || self.rest.starts_with('0') {
            return char_from_code(self.take(octal_digits)?, 8);
        }
        match self.next_char()? {
            'x' => char_from_code(
                if self.skip("{") { self.take_until("}") } else { self.take(2) }?,
                16,
            ),
            'a' => Some('\x07'),
            'f' => Some('\x0C'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0B'),
            other => (!other.is_ascii_alphanumeric()).then_some(other),
        }
    }

    /// Translates a character class in square brackets.
    fn translate_class(&mut self) -> Option<()> {
        self.copy(if self.rest.starts_with("[^") { 2 } else { 1 })?;
        // Non-ASCII members are dropped, and the engine rejects `[]`, so every class starts with a
        // nested class that matches nothing.
        self.translation.push_str(EMPTY_CLASS);
        // The first member is read before looking for the end, because a `]` there is a literal.
        self.translate_class_member()?;
        while !self.rest.starts_with(']') {
            self.translate_class_member()?;
        }
        self.copy(1)
    }

    /// Translates one item of a character class: a named class, a range or a character.
    fn translate_class_member(&mut self) -> Option<()> {
        match self.rest.as_bytes() {
            [b'[', b':', ..] if self.rest.contains(":]") => self.copy(self.rest.find(":]")? + 2),
            [b'\\', b'p' | b'P', ..] => self.translate_unicode_class(),
            [b'\\', b'd' | b'D' | b's' | b'S' | b'w' | b'W', ..] => self.copy(2),
            _ => self.translate_range(),
        }
    }

    /// Translates a range, or a single member.
    fn translate_range(&mut self) -> Option<()> {
        let first = self.take_literal()?;
        let has_last = !self.rest.starts_with("-]") && self.skip("-");
        let last = if has_last { self.take_literal()? } else { first };
        if first.is_ascii() {
            self.push_literal(first);
            self.translation.push('-');
            self.push_literal(last.min('\x7F'));
        }
        (first <= last).then_some(())
    }

    /// Translates `\pL`, `\p{Lu}`, `\p{^Lu}` and their opposites with `\P`.
    fn translate_unicode_class(&mut self) -> Option<()> {
        let is_negated_escape = self.take(2)? == r"\P";
        let name = if self.skip("{") { self.take_until("}") } else { self.take(1) }?;
        let negated = name.strip_prefix('^');
        self.translation.push_str(if is_negated_escape == negated.is_some() { "[" } else { "[^" });
        self.translation.push_str(ascii_members(negated.unwrap_or(name))?);
        self.translation.push(']');
        Some(())
    }
}

/// The character whose code is `digits` in the base `radix`.
fn char_from_code(digits: &str, radix: u32) -> Option<char> {
    char::from_u32(u32::from_str_radix(digits, radix).ok()?)
}

/// Whether `text` begins with `{2}`, `{2,}` or `{2,5}`. Any other brace stands for itself.
fn is_repetition_count(text: &str) -> bool {
    let is_number = |digits: &str| {
        digits == "0" || (!digits.starts_with('0') && digits.parse::<u128>().is_ok())
    };
    let inside = text.strip_prefix('{').unwrap_or_default();
    let length = inside.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b',').count();
    let (counts, rest) = inside.split_at(length);
    let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
    rest.starts_with('}') && is_number(least) && (most.is_empty() || is_number(most))
}

/// If `text` starts with `(?P<name>` or `(?<name>`, returns what follows. Group names are dropped,
/// because the engine would refuse a name that begins with a digit.
fn after_group_name(text: &str) -> Option<&str> {
    let named = text.strip_prefix("(?P<").or_else(|| text.strip_prefix("(?<"))?;
    let rest = named.trim_start_matches(|ch: char| ch.is_ascii_alphanumeric() || ch == '_');
    rest.strip_prefix('>').filter(|_| rest.len() < named.len())
}

/// The ASCII members of a Unicode category or script, as the inside of a class.
fn ascii_members(name: &str) -> Option<&'static str> {
    Some(match name {
        "Any" => r"\x00-\xFF",
        "L" | "Latin" => "A-Za-z",
        "Lu" => "A-Z",
        "Ll" => "a-z",
        "N" | "Nd" => "0-9",
        "Common" => r"\x00-\x40\x5B-\x60\x7B-\x7F",
        "P" => r"\x21-\x23\x25-\x2A\x2C-\x2F\x3A\x3B\x3F\x40\x5B-\x5D\x5F\x7B\x7D",
        "Pc" => "_",
        "Pd" => r"\x2D",
        "Ps" => r"\x28\x5B\x7B",
        "Pe" => r"\x29\x5D\x7D",
        "Po" => r"\x21-\x23\x25-\x27\x2A\x2C\x2E\x2F\x3A\x3B\x3F\x40\x5C",
        "S" => r"\x24\x2B\x3C-\x3E\x5E\x60\x7C\x7E",
        "Sc" => r"\x24",
        "Sk" => r"\x5E\x60",
        "Sm" => r"\x2B\x3C-\x3E\x7C\x7E",
        "Z" | "Zs" => r"\x20",
        "C" | "Cc" => r"\x00-\x1F\x7F",
        "Cf" | "Co" | "Cs" | "Lm" | "Lo" | "Lt" | "M" | "Mc" | "Me" | "Mn" | "Nl" | "No" | "Pf"
        | "Pi" | "So" | "Zl" | "Zp" => EMPTY_CLASS,
        _ => return None,
    })
}
