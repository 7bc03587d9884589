//! JSON as a flat list of tokens, which is reused from record to record.
//!
//! This is a parser of its own, because `serde_json` would pass numbers through floats, or scan
//! nested values once for each level. The crate `jiter` took 1.2 to 1.3 times as long on records of
//! short fields, and refuses very long integers.

use purlin_base::encoding::text_without_bom;
use purlin_schema::shortened;

/// The deepest nesting of arrays and objects that is accepted.
const DEPTH_MAX: usize = 256;
/// The most characters of a value that an error message quotes.
const QUOTED_CHARS_MAX: usize = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// One JSON value or object key. The tokens of an array's or object's contents follow its own.
#[derive(Clone, Copy)]
struct Token {
    kind: Kind,
    /// The token's byte range in the text.
    start: u32,
    end: u32,
    /// The index of the next token that this one does not contain.
    next: u32,
    /// The bytes in `Tokens::unescaped` of a string with escapes; otherwise empty.
    unescaped: (u32, u32),
}

/// The buffers that hold the tokens of one parsed text.
#[derive(Default)]
pub(super) struct Tokens {
    list: Vec<Token>,
    /// The decoded contents of all strings that have escapes, one after another.
    unescaped: String,
}

/// A value within a parsed text.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    text: &'a str,
    tokens: &'a Tokens,
    index: usize,
}

impl Tokens {
    /// Parses one JSON value. An error says why the record is bad.
    pub(super) fn parse<'a>(&'a mut self, json: &'a [u8]) -> Result<Value<'a>, String> {
        let refuse = |at: usize| {
            let advice =
                if json.first() == Some(&0) { "; if it has a schema, add [decode]" } else { "" };
            format!("it is not valid JSON at byte {}{advice}", at + 1)
        };
        u32::try_from(json.len()).map_err(|_| "it is larger than 4 GiB")?;
        let text = str::from_utf8(json).map_err(|error| refuse(error.valid_up_to()))?;
        self.list.clear();
        self.unescaped.clear();
        let at = text.len() - text_without_bom(text).len();
        let mut parser = Parser { text, bytes: json, at, depth: 0, tokens: self };
        match (parser.parse_value(), parser.peek()) {
            (Some(()), None) => Ok(Value { text, tokens: self, index: 0 }),
            _ if parser.depth > DEPTH_MAX => {
                Err(format!("it is nested more than {DEPTH_MAX} deep"))
            }
            _ => Err(refuse(parser.at)),
        }
    }
}

impl<'a> Value<'a> {
    fn token(self) -> &'a Token {
        &self.tokens.list[self.index]
    }

    /// The index of the value's token. Indexes follow the order of the text, and the root value has
    /// 0.
    pub(super) fn index(self) -> usize {
        self.index
    }

    /// The value whose token has `index`, in the same parsed text.
    pub(super) fn at(self, index: usize) -> Self {
        Self { index, ..self }
    }

    pub(super) fn kind(self) -> Kind {
        self.token().kind
    }

    /// The value's JSON, exactly as it stands in the text.
    pub(super) fn json(self) -> &'a str {
        let token = self.token();
        &self.text[token.start as usize..token.end as usize]
    }

    /// The content of a string, or the JSON of any other value.
    #[inline(always)]
    pub(super) fn text(self) -> &'a str {
        match *self.token() {
            Token { unescaped: (start, end @ 1..), .. } => {
                &self.tokens.unescaped[start as usize..end as usize]
            }
            Token { kind: Kind::String, start, end, .. } => {
                &self.text[start as usize + 1..end as usize - 1]
            }
            _ => self.json(),
        }
    }

    /// The items of an array, or the keys and values of an object in turn.
    pub(super) fn items(self) -> impl Iterator<Item = Self> {
        let mut index = self.index + 1;
        let end = self.token().next as usize;
        std::iter::from_fn(move || {
            let item = (index < end).then_some(self.at(index))?;
            index = item.token().next as usize;
            Some(item)
        })
    }

    /// The keys and values of an object, in pairs.
    pub(super) fn members(self) -> impl Iterator<Item = (Self, Self)> {
        let mut items = self.items();
        std::iter::from_fn(move || Some((items.next()?, items.next()?)))
    }

    /// Describes the value for an error message.
    pub(super) fn describe(self) -> String {
        match self.kind() {
            Kind::Array => "an array".to_owned(),
            Kind::Object => "an object".to_owned(),
            _ => shortened(self.json(), QUOTED_CHARS_MAX),
        }
    }
}

/// Splits JSON into tokens. Its methods return `None` at an error.
struct Parser<'a> {
    text: &'a str,
    bytes: &'a [u8],
    /// The position of the next byte to read.
    at: usize,
    depth: usize,
    tokens: &'a mut Tokens,
}

impl Parser<'_> {
    /// Skips white space, and returns the next byte without consuming it.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.bytes.get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Consumes the next byte if it is `byte`, and returns whether it was.
    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.at < self.bytes.len() && self.bytes[self.at] == byte;
        if is_next {
            self.at += 1;
        }
        is_next
    }

    fn expect_byte(&mut self, byte: u8) -> Option<()> {
        // Most JSON has no white space.
        if self.skip(byte) {
            return Some(());
        }
        (self.peek()? == byte).then(|| self.at += 1)
    }

    /// Consumes `word`, which must come next.
    fn expect_word(&mut self, word: &str) -> Option<()> {
        self.bytes[self.at..].starts_with(word.as_bytes()).then(|| self.at += word.len())
    }

    /// Adds a token from `start` to the current position. For an array or object, `parse_container`
    /// corrects its `end` and `next` later.
    #[inline(always)]
    fn push(&mut self, kind: Kind, start: usize, unescaped: (u32, u32)) {
        let start = start as u32;
        let end = self.at as u32;
        let next = self.tokens.list.len() as u32 + 1;
        self.tokens.list.push(Token { kind, start, end, next, unescaped });
    }

    #[inline(always)]
    fn parse_value(&mut self) -> Option<()> {
        let first = self.peek()?;
        let start = self.at;
        let kind = match first {
            b'"' => return self.parse_string(),
            b'{' => return self.parse_container(Kind::Object, b'}'),
            b'[' => return self.parse_container(Kind::Array, b']'),
            b't' => self.expect_word("true").map(|()| Kind::Boolean)?,
            b'f' => self.expect_word("false").map(|()| Kind::Boolean)?,
            b'n' => self.expect_word("null").map(|()| Kind::Null)?,
            _ => self.parse_number().map(|()| Kind::Number)?,
        };
        self.push(kind, start, (0, 0));
        Some(())
    }

    fn parse_container(&mut self, kind: Kind, close: u8) -> Option<()> {
        let index = self.tokens.list.len();
        self.push(kind, self.at, (0, 0));
        self.at += 1;
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return None;
        }
        let mut has_more = self.peek()? != close;
        while has_more {
            if kind == Kind::Object {
                self.peek().filter(|byte| *byte == b'"')?;
                self.parse_string()?;
                self.expect_byte(b':')?;
            }
            self.parse_value()?;
            has_more = self.expect_byte(b',').is_some();
        }
        self.depth -= 1;
        self.expect_byte(close)?;
        let next = self.tokens.list.len() as u32;
        let token = &mut self.tokens.list[index];
        (token.end, token.next) = (self.at as u32, next);
        Some(())
    }

    fn parse_number(&mut self) -> Option<()> {
        self.skip(b'-');
        if !self.skip(b'0') {
            self.skip_digits()?;
        }
        if self.skip(b'.') {
            self.skip_digits()?;
        }
        if self.skip(b'e') || self.skip(b'E') {
            _ = self.skip(b'+') || self.skip(b'-');
            self.skip_digits()?;
        }
        Some(())
    }

    fn skip_digits(&mut self) -> Option<()> {
        let start = self.at;
        while self.at < self.bytes.len() && self.bytes[self.at].is_ascii_digit() {
            self.at += 1;
        }
        (self.at > start).then_some(())
    }

    #[inline(always)]
    fn parse_string(&mut self) -> Option<()> {
        let start = self.at;
        self.at += 1 + plain_prefix_length(&self.bytes[start + 1..]);
        let unescaped = if self.skip(b'"') { (0, 0) } else { self.unescape(start + 1)? };
        self.push(Kind::String, start, unescaped);
        Some(())
    }

    /// Decodes a string that has escapes, starting at `content`, the byte after its opening quote.
    /// Returns the range of the result in `Tokens::unescaped`.
    fn unescape(&mut self, content: usize) -> Option<(u32, u32)> {
        self.at = content;
        let first = self.tokens.unescaped.len();
        loop {
            let start = self.at;
            self.at += plain_prefix_length(&self.bytes[start..]);
            let end = self.at;
            let is_last = self.skip(b'"');
            self.tokens.unescaped.push_str(&self.text[start..end]);
            if is_last {
                return Some((first as u32, self.tokens.unescaped.len() as u32));
            }
            let letter = self.parse_escape()?;
            self.tokens.unescaped.push(letter);
        }
    }

    fn parse_escape(&mut self) -> Option<char> {
        let letter = match self.bytes[self.at..].strip_prefix(b"\\")?.first()? {
            b'u' => {
                let high = self.parse_code_unit()?;
                return char::from_u32(high.into())
                    .or_else(|| char::decode_utf16([high, self.parse_code_unit()?]).next()?.ok());
            }
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            same @ (b'"' | b'\\' | b'/') => char::from(*same),
            _ => return None,
        };
        self.at += 2;
        Some(letter)
    }

    /// Reads one `\uXXXX` escape.
    fn parse_code_unit(&mut self) -> Option<u16> {
        self.expect_word("\\u")?;
        let digits =
            self.text.get(self.at..self.at + 4).filter(|digits| !digits.starts_with('+'))?;
        self.at += 4;
        u16::from_str_radix(digits, 16).ok()
    }
}

/// The number of bytes before the first quote, backslash or control character.
#[inline(always)]
fn plain_prefix_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    let mut length = 0;
    while let Some(word) = bytes[length..].first_chunk() {
        let word = u64::from_le_bytes(*word);
        // Eight bytes are tested at once. A subtraction underflows, and so sets a byte's top bit,
        // at a control character, or at a quote or backslash that the XOR has turned into 0.
        let borrows = word.wrapping_sub(ONES * 0x20)
            | (word ^ (ONES * b'"' as u64)).wrapping_sub(ONES)
            | (word ^ (ONES * b'\\' as u64)).wrapping_sub(ONES);
        match borrows & !word & (ONES << 7) {
            0 => length += 8,
            stop_bits => return length + stop_bits.trailing_zeros() as usize / 8,
        }
    }
    length
        + bytes[length..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..0x20)).count()
}
