//! Finds an assignment that stands beside `//` without parentheses.
//!
//! jq reads `.a = .a // 1` as `(.a = .a) // 1`, which never writes the default, although that is
//! what nearly every author means. The syntax tree has no parentheses, so this goes by the tokens.

use jaq_core::load::Lexer;
use jaq_core::load::lex::{StrPart, Tok, Token};

const ASSIGNMENTS: [&str; 8] = ["=", "|=", "+=", "-=", "*=", "/=", "%=", "//="];

/// The tokens that end an operand of both an assignment and `//`.
const SEPARATORS: [&str; 10] = ["|", ",", ";", ":", ")", "]", "}", "then", "elif", "else"];

/// Refuses the first ambiguous expression, with an error that shows both readings. The program's
/// syntax must be valid.
pub(super) fn refuse(code: &str) -> Result<(), String> {
    let tokens = Lexer::new(code).lex().unwrap_or_default();
    search(code, &tokens)
}

/// Splits `tokens` into expressions and checks each, including those in brackets and strings.
fn search(code: &str, tokens: &[Token<&str>]) -> Result<(), String> {
    // Each open `if` is an operand of the expression around it, which continues after its `end`.
    let mut outer: Vec<Vec<&str>> = Vec::new();
    let mut expression = Vec::new();
    for Token(text, kind) in tokens {
        match kind {
            Tok::Block(inner) => search(code, inner)?,
            Tok::Str(parts) => {
                for part in parts {
                    if let StrPart::Term(term) = part {
                        search(code, std::slice::from_ref(term))?;
                    }
                }
            }
            _ => {}
        }
        if SEPARATORS.contains(text) {
            check_expression(code, &std::mem::take(&mut expression))?;
            continue;
        }
        if *text == "end"
            && let Some(enclosing) = outer.pop()
        {
            check_expression(code, &std::mem::replace(&mut expression, enclosing))?;
        }
        expression.push(*text);
        if *text == "if" {
            outer.push(std::mem::take(&mut expression));
        }
    }
    check_expression(code, &expression)
}

/// Fails if one expression has both an assignment and `//`. Its `tokens` must be slices of `code`.
fn check_expression(code: &str, tokens: &[&str]) -> Result<(), String> {
    // A trailing `as $name` is cut off, so that the error suggests parentheses only around the
    // bound expression.
    let tokens = match tokens {
        [bound @ .., "as", _] => bound,
        all => all,
    };
    let assignment = tokens.iter().position(|token| ASSIGNMENTS.contains(token));
    let alternative = tokens.iter().position(|token| *token == "//");
    let Some((assignment, alternative)) = assignment.zip(alternative) else { return Ok(()) };
    let text = |part: &[&str]| {
        let offset = |token: &str| token.as_ptr().addr() - code.as_ptr().addr();
        let ends = part.first().zip(part.last());
        ends.map_or("", |(first, last)| &code[offset(first)..offset(last) + last.len()])
    };
    let first = assignment.min(alternative);
    let second = assignment.max(alternative);
    let right = format!("{} ({})", text(&tokens[..=first]), text(&tokens[first + 1..]));
    let left = format!("({}) {}", text(&tokens[..second]), text(&tokens[second..]));
    let (other, jq_reading) = if assignment < alternative { (right, left) } else { (left, right) };
    Err(format!(
        "an assignment beside `//` needs parentheses; write `{other}`, or `{jq_reading}` for what jq does \
         without them"
    ))
}

#[cfg(test)]
mod tests {
    use crate::jq::program::compile;

    #[test]
    fn both_readings_are_named_and_compile() {
        for (code, other, jq_reading) in [
            (r#".c = .c // "x""#, r#".c = (.c // "x")"#, r#"(.c = .c) // "x""#),
            (".z | .a |= .//1 // 2, 3", ".a |= (.//1 // 2)", "(.a |= .) //1 // 2"),
            ("map(.a += .b // 0)", ".a += (.b // 0)", "(.a += .b) // 0"),
            (".a //= .b // 0", ".a //= (.b // 0)", "(.a //= .b) // 0"),
            (".a // .b = 1", "(.a // .b) = 1", ".a // (.b = 1)"),
            (r#""\(.a = .b // 1)""#, ".a = (.b // 1)", "(.a = .b) // 1"),
            ("def f: .a = .b // 1; f", ".a = (.b // 1)", "(.a = .b) // 1"),
            ("if . then .a = .b // 1 end", ".a = (.b // 1)", "(.a = .b) // 1"),
            (".a = .b // 1 as $x | $x", ".a = (.b // 1)", "(.a = .b) // 1"),
            (
                ".a = if . then 1, 2 end // 3",
                ".a = (if . then 1, 2 end // 3)",
                "(.a = if . then 1, 2 end) // 3",
            ),
            (
                ".a = reduce . as $x (0; 1) // 3",
                ".a = (reduce . as $x (0; 1) // 3)",
                "(.a = reduce . as $x (0; 1)) // 3",
            ),
        ] {
            let cause = compile(code, &[]).err().expect(code);
            assert!(cause.contains(&format!("write `{other}`, or `{jq_reading}` for")), "{cause}");
            for rewritten in [other, jq_reading] {
                assert_eq!(compile(rewritten, &[]).err(), None);
            }
        }
    }

    #[test]
    fn operators_that_are_apart_pass() {
        for code in [
            ".a //= 1",
            ".a == .b // 1",
            ".a = 1 | .b // 2",
            ".a = 1, .b // 2",
            "{x: .a = 1, y: .b // 2, if: 3, end: 4}",
            ".a = {b: .b // 1} | .c[.d // 0] = [.e // 2]",
            ".a = if .b // .c then .d // 1 else .e // 2 end",
            "if .a // .b then .c = 1 end // 2",
            r#".url = "http://\(.host // "localhost")" # .a = .b // 1"#,
            ".a // 1 as $x | .b = $x",
        ] {
            assert_eq!(compile(code, &[]).err(), None, "{code}");
        }
    }
}
