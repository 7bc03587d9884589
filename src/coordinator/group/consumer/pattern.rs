//! One pattern of topics: RE2's syntax, matched against the whole name.
//!
//! Invariant: matching takes time in proportion to the name and the compiled pattern, both bounded.
//!
//! What differs from RE2: docs/decisions/031-patterns-are-matched-without-unicode-tables.md.

use crate::limits::{GROUP_PATTERN_BYTES_MAX, GROUP_PATTERN_COMPILED_BYTES_MAX};
use regex_automata::hybrid::dfa::{Cache, Config as DfaConfig, DFA};
use regex_automata::nfa::thompson::{Config as NfaConfig, NFA, WhichCaptures};
use regex_automata::util::syntax::Config as SyntaxConfig;
use regex_automata::{Anchored, Input, MatchKind};

/// Bytes of transitions that are kept while a pattern is matched.
const CACHE_BYTES: usize = 64 * 1024;

/// A compiled pattern.
#[derive(Debug)]
pub struct Pattern {
    dfa: DFA,
    cache: Cache,
}

impl Pattern {
    /// Compiles a pattern; nothing if it is not one, or too large.
    pub fn new(text: &str) -> Option<Self> {
        if text.len() > GROUP_PATTERN_BYTES_MAX {
            return None;
        }
        let nfa_config = NfaConfig::new()
            .nfa_size_limit(Some(GROUP_PATTERN_COMPILED_BYTES_MAX))
            .which_captures(WhichCaptures::None)
            .utf8(false);
        let syntax = SyntaxConfig::new().unicode(false).utf8(false).nest_limit(100);
        let nfa =
            NFA::compiler().configure(nfa_config).syntax(syntax).build(&to_rust(text)).ok()?;
        // All matches: the search then ends with the longest.
        let dfa_config = DfaConfig::new()
            .match_kind(MatchKind::All)
            .cache_capacity(CACHE_BYTES)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(dfa_config).build_from_nfa(nfa).ok()?;
        let cache = dfa.create_cache();
        Some(Self { dfa, cache })
    }

    /// Whether the whole name is what the pattern stands for.
    pub fn matches(&mut self, name: &str) -> bool {
        let input = Input::new(name).anchored(Anchored::Yes);
        let found = self.dfa.try_search_fwd(&mut self.cache, &input);
        found.is_ok_and(|end| end.is_some_and(|end| end.offset() == name.len()))
    }

    /// The most work that one byte of a name can cost, in states.
    pub(super) fn work_per_byte(&self) -> usize {
        self.dfa.get_nfa().states().len()
    }
}

/// RE2's syntax in that of our engine, which knows no `\Q…\E` and no `\C`, and operators between
/// classes that RE2 does not have.
fn to_rust(pattern: &str) -> String {
    let mut rust = String::with_capacity(pattern.len());
    let mut rest = pattern;
    let mut class_from = None;
    while let Some(first) = rest.chars().next() {
        let mut taken = first.len_utf8();
        if first == '\\' {
            let escaped = rest.get(1..).and_then(|rest| rest.chars().next());
            taken += escaped.map_or(0, char::len_utf8);
            match escaped {
                Some('Q') => {
                    let quoted = rest.get(2..).unwrap_or_default();
                    let end = quoted.find("\\E").unwrap_or(quoted.len());
                    for letter in quoted.get(..end).unwrap_or_default().chars() {
                        if letter.is_ascii_punctuation() {
                            rust.push('\\');
                        }
                        rust.push(letter);
                    }
                    taken = (2 + end + 2).min(rest.len());
                }
                Some('C') => rust.push_str("(?s:.)"),
                _ => rust.push_str(rest.get(..taken).unwrap_or_default()),
            }
        } else if let Some(from) = class_from {
            let named = if first == '[' && rest.starts_with("[:") { rest.find(":]") } else { None };
            if let Some(end) = named {
                taken = end + 2;
                rust.push_str(rest.get(..taken).unwrap_or_default());
            } else {
                if matches!(first, '[' | '&' | '~') {
                    rust.push('\\');
                }
                rust.push(first);
                // A bracket right at the beginning stands for itself.
                if first == ']' && rust.len() > from + 1 {
                    class_from = None;
                }
            }
        } else {
            rust.push(first);
            if first == '[' {
                if rest.get(1..).is_some_and(|rest| rest.starts_with('^')) {
                    taken += 1;
                    rust.push('^');
                }
                class_from = Some(rust.len());
            }
        }
        rest = rest.get(taken..).unwrap_or_default();
    }
    rust
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_re2_and_match_whole_names() {
        for (pattern, yes, no) in [
            ("foo", "foo", "foobar"),
            ("foo|foobar", "foobar", "foobarx"),
            ("a)(b", "", "ab"),
            ("topic-[0-9]+", "topic-12", "topic-12x"),
            (r"\Qa.b\E.*", "a.bc", "axbc"),
            (r"\d\d", "12", "1a"),
            ("(?i)ABC", "abc", "abd"),
            ("[[:alpha:]_]+", "a_b", "a1"),
            ("[]a]+", "a]", "b"),
            ("[[a]+", "[a", "b"),
            ("[a&&b]+", "a&b", "c"),
            ("[^a]", "b", "a"),
            ("a+?", "aaa", "b"),
            (r"a\Cb", "axb", "ab"),
            ("", "", "a"),
        ] {
            let compiled = Pattern::new(pattern);
            if pattern == "a)(b" {
                assert!(compiled.is_none());
                continue;
            }
            let mut compiled = compiled.unwrap_or_else(|| panic!("{pattern:?} is a pattern"));
            assert!(compiled.matches(yes), "{pattern:?} and {yes:?}");
            assert!(!compiled.matches(no), "{pattern:?} and {no:?}");
        }
    }

    #[test]
    fn patterns_that_could_take_long_are_refused() {
        assert!(Pattern::new("(").is_none());
        assert!(Pattern::new(r"(a)\1").is_none());
        assert!(Pattern::new("(((a{1000}){1000}){1000})").is_none());
        assert!(Pattern::new(&"a".repeat(GROUP_PATTERN_BYTES_MAX + 1)).is_none());
        let mut slow = Pattern::new("(a|aa)*b").expect("a pattern");
        assert!(!slow.matches(&"a".repeat(249)));
    }
}
