//! Maps a client certificate to a user name, by Kafka's `ssl.principal.mapping.rules` (KIP-371).

use regex_lite::Regex;
use rustls::pki_types::CertificateDer;
use std::fmt::Write as _;
use x509_parser::asn1_rs::{Any, Tag, ToDer as _};
use x509_parser::x509::AttributeTypeAndValue;

/// The OID and keyword of each attribute that RFC 2253 names. Any other attribute is printed as its
/// OID with a hex value, because the result must match what Kafka gets from Java.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// A certificate's subject in RFC 2253 form, which is how Kafka's ACLs name it.
pub fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let mut names = Vec::new();
    for name in parsed.subject().iter() {
        names.push(name.iter().map(format_attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    names.reverse();
    Some(names.join(","))
}

/// Formats one attribute of a subject as `KEY=value`, escaped as Java does.
fn format_attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let mut text = format!("{}=", keyword.unwrap_or(&oid));
    let Some(value) = keyword.and(decode_string(attribute.attr_value())) else {
        text.push('#');
        for byte in attribute.attr_value().to_der_vec().ok()? {
            let _ = write!(text, "{byte:02x}");
        }
        return Some(text);
    };
    let blank = [' ', '\r'];
    let inner =
        value.len() - value.trim_start_matches(blank).len()..value.trim_end_matches(blank).len();
    for (at, character) in value.char_indices() {
        if character == '\0' {
            text.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            text.push('\\');
        }
        text.push(character);
    }
    Some(text)
}

/// Decodes an attribute's value if it has an ASN.1 string type that Java prints as text. Returns
/// `None` for the types that Java prints in hex.
fn decode_string(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String => Some(String::from_utf8_lossy(value.data).into_owned()),
        Tag::PrintableString | Tag::Ia5String | Tag::TeletexString | Tag::GeneralString => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let pairs = value.data.as_chunks::<2>().0.iter();
            let units: Vec<u16> = pairs.copied().map(u16::from_be_bytes).collect();
            Some(String::from_utf16_lossy(&units))
        }
        _ => None,
    }
}

/// Rules of the form `RULE:pattern/replacement/[LU]` or `DEFAULT`. The first that matches applies.
#[derive(Debug, Clone)]
pub struct MappingRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// Uses the whole subject as the user name.
    Default,
    /// Applies to a subject that the pattern matches as a whole, and rewrites it.
    Replace {
        /// `pattern` between `^` and `$`, which decides whether the rule applies.
        anchored_pattern: Regex,
        pattern: Regex,
        replacement: Vec<ReplacementPart>,
        /// `L` or `U`, to convert the result to lower or upper case.
        case: Option<char>,
    },
}

#[derive(Debug, Clone)]
enum ReplacementPart {
    Character(char),
    /// The text of the pattern's capture group with this index.
    Group(usize),
}

impl MappingRules {
    /// Parses rules that are separated by commas.
    pub fn parse(text: &str) -> Result<Self, String> {
        const SYNTAX: &str = "write each rule as RULE:pattern/replacement/[L|U] or DEFAULT";
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                rest = after;
            } else {
                let (pattern, after) =
                    rest.strip_prefix("RULE:").and_then(split_at_slash).ok_or(SYNTAX)?;
                let (replacement, after) = split_at_slash(after).ok_or(SYNTAX)?;
                let case = after.chars().next().filter(|case| matches!(case, 'L' | 'U'));
                rest = &after[usize::from(case.is_some())..];
                // The pattern is compiled alone first, which rejects one such as `a)|(b`. Between
                // the anchors that would become the valid `^(?:a)|(b)$`, which need not match the
                // whole subject.
                let (pattern, anchored_pattern) = Regex::new(pattern)
                    .and_then(|unanchored| {
                        Ok((unanchored, Regex::new(&format!("^(?:{pattern})$"))?))
                    })
                    .map_err(|error| {
                        format!("rule {} has a bad pattern: {error}", rules.len() + 1)
                    })?;
                let replacement = parse_replacement(replacement, &pattern);
                rules.push(Rule::Replace { anchored_pattern, pattern, replacement, case });
            }
            rest = rest.trim_start();
            if !rest.is_empty() {
                rest = rest.strip_prefix(',').ok_or(SYNTAX)?.trim_start();
            }
        }
        Ok(Self(if rules.is_empty() { vec![Rule::Default] } else { rules }))
    }

    /// The user name for a subject, unless no rule gives one.
    pub fn apply(&self, subject: &str) -> Option<String> {
        let name = self.0.iter().find_map(|rule| {
            let Rule::Replace { anchored_pattern, pattern, replacement, case } = rule else {
                return Some(subject.to_owned());
            };
            let name = anchored_pattern
                .is_match(subject)
                .then(|| replace_all(pattern, replacement, subject))?;
            Some(match case {
                Some('L') => name.to_lowercase(),
                Some(_) => name.to_uppercase(),
                None => name,
            })
        });
        name.filter(|name| !name.is_empty())
    }
}

/// Java's `String.replaceAll`, which Kafka calls once the whole subject has matched. It replaces
/// every match of the unanchored pattern, and also finds an empty match right after another.
fn replace_all(pattern: &Regex, replacement: &[ReplacementPart], subject: &str) -> String {
    let mut name = String::new();
    let mut copied = 0;
    let mut from = 0;
    while from <= subject.len()
        && let Some(groups) = pattern.captures_at(subject, from)
        && let Some(matched) = groups.get(0)
    {
        name.push_str(&subject[copied..matched.start()]);
        for part in replacement {
            match part {
                ReplacementPart::Character(character) => name.push(*character),
                ReplacementPart::Group(index) => {
                    name.extend(groups.get(*index).map(|group| group.as_str()))
                }
            }
        }
        copied = matched.end();
        let next = subject[copied..].chars().next().map_or(1, char::len_utf8);
        from = if matched.is_empty() { copied + next } else { copied };
    }
    name + &subject[copied..]
}

/// Splits at the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    let end = text.find(|character| {
        let is_end = character == '/' && !escaped;
        escaped = character == '\\' && !escaped;
        is_end
    })?;
    Some((&text[..end], &text[end + 1..]))
}

/// Parses a rule's replacement. As in Kafka, a reference to a group that does not exist is literal
/// text.
fn parse_replacement(replacement: &str, pattern: &Regex) -> Vec<ReplacementPart> {
    let mut parts = Vec::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        if character == '$' && characters.peek() == Some(&'{') {
            let name: String = characters.clone().skip(1).take_while(|next| *next != '}').collect();
            if let Some(group) =
                pattern.capture_names().position(|group_name| group_name == Some(&name))
            {
                characters.nth(name.chars().count() + 1);
                parts.push(ReplacementPart::Group(group));
                continue;
            }
        }
        let mut group = None;
        while character == '$'
            && let Some(digit) = characters.peek().and_then(|next| next.to_digit(10))
            && let longer = group.unwrap_or(0) * 10 + digit as usize
            && longer < pattern.captures_len()
        {
            group = Some(longer);
            characters.next();
        }
        parts.push(match group {
            Some(group) => ReplacementPart::Group(group),
            None if character == '\\' => {
                ReplacementPart::Character(characters.next().unwrap_or('\\'))
            }
            None => ReplacementPart::Character(character),
        });
    }
    parts
}
