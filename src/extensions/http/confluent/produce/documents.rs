//! Splits the body of a Confluent v3 produce request, which is a stream of JSON objects, by finding
//! where each object ends. Each byte is read once, however the stream is chunked.

/// The position within the current object. The object itself is not validated.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    /// How many bytes earlier calls have already read for this object.
    scanned: usize,
    /// The number of braces that are open.
    depth: usize,
    in_string: bool,
    /// Whether the previous byte was a backslash that begins an escape in a string.
    is_escaped: bool,
}

/// The next value is not an object, so the rest of the stream cannot be split.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotAnObject;

impl Scanner {
    /// The length of the first object of `bytes`, with the white space before it. `None` means that
    /// the object is incomplete. The next call must then pass the same bytes, followed by those
    /// that have arrived since.
    pub(super) fn first_object_end(&mut self, bytes: &[u8]) -> Result<Option<usize>, NotAnObject> {
        while let Some(byte) = bytes.get(self.scanned) {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_string => self.is_escaped = true,
                b'"' if self.depth > 0 => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' => self.depth += 1,
                b'}' if self.depth == 1 => return Ok(Some(std::mem::take(self).scanned + 1)),
                b'}' if self.depth > 1 => self.depth -= 1,
                _ if self.depth == 0 && !byte.is_ascii_whitespace() => return Err(NotAnObject),
                _ => {}
            }
            self.scanned += 1;
        }
        Ok(None)
    }

    /// Whether an object has begun and not ended.
    pub(super) fn is_inside_object(&self) -> bool {
        self.depth > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;
    use serde::de::IgnoredAny;

    #[test]
    fn objects_end_where_a_parser_says_in_any_chunks() {
        let pieces = ["{", "}", "}", r#""a":"#, r#""\\":"#, r#""}\"{""#, "[{}]", "\"", "\\", " \n"];
        let mut random = Seeded::new(purlin_base::testing::seed::get(1));
        let mut nested = 0;
        for _ in 0..20_000 {
            let tail: String = (0..6).map(|_| pieces[random.below(10) as usize]).collect();
            let text = format!(" {{{tail}");
            let mut scanner = Scanner::default();
            let bytes = text.as_bytes();
            let end = (0..=bytes.len())
                .find_map(|known| scanner.first_object_end(&bytes[..known]).expect(&text));
            assert_eq!(Scanner::default().first_object_end(bytes), Ok(end), "{text}");
            let mut parsed = serde_json::Deserializer::from_str(&text).into_iter::<IgnoredAny>();
            if let Some(Ok(_)) = parsed.next() {
                assert_eq!(end, Some(parsed.byte_offset()), "{text}");
                nested += usize::from(parsed.byte_offset() > 10);
            }
        }
        assert!(nested > 50, "{nested}");
        assert_eq!(Scanner::default().first_object_end(b" [{}]"), Err(NotAnObject));
    }
}
