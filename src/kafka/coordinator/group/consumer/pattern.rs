//! The regular expression with which a consumer subscribes to topics (KIP-848). It has RE2's
//! syntax, and must match the whole topic name.
//!
//! Invariant: matching takes time in proportion to the name and the compiled pattern, both bounded.
//!
//! What differs from RE2: docs/decisions/031-patterns-are-matched-without-unicode-tables.md.

use super::re2::to_rust;
use regex_automata::hybrid::dfa::{Cache, Config as DfaConfig, DFA};
use regex_automata::nfa::thompson::{Config as NfaConfig, NFA, WhichCaptures};
use regex_automata::util::syntax::Config as SyntaxConfig;
use regex_automata::{Anchored, Input, MatchKind};

/// The longest text of a pattern, in bytes.
const GROUP_PATTERN_BYTES_MAX: usize = 8 * 1024;
/// Bytes that a pattern may take once it is compiled; bounds the work for one letter of a name.
/// A class with RE2's largest count, such as `[a-zA-Z0-9._-]{1,1000}`, takes about 140 KiB.
const GROUP_PATTERN_COMPILED_BYTES_MAX: usize = 256 * 1024;

/// The size of the cache in which the lazy DFA stores the transitions that it has computed.
const CACHE_BYTES: usize = 64 * 1024;

/// A compiled pattern.
#[derive(Debug)]
pub struct Pattern {
    dfa: DFA,
    cache: Cache,
}

impl Pattern {
    /// Compiles a pattern. Returns `None` if it is invalid or too large.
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
            NFA::compiler().configure(nfa_config).syntax(syntax).build(&to_rust(text)?).ok()?;
        // With `MatchKind::All`, the search ends with the longest match.
        let dfa_config = DfaConfig::new()
            .match_kind(MatchKind::All)
            .cache_capacity(CACHE_BYTES)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(dfa_config).build_from_nfa(nfa).ok()?;
        let cache = dfa.create_cache();
        Some(Self { dfa, cache })
    }

    /// Whether the pattern matches the whole name.
    pub fn matches(&mut self, name: &str) -> bool {
        let input = Input::new(name).anchored(Anchored::Yes);
        let longest_match = self.dfa.try_search_fwd(&mut self.cache, &input);
        longest_match.is_ok_and(|end| end.is_some_and(|end| end.offset() == name.len()))
    }

    /// The most work that matching one byte of a name can cost, as the number of NFA states.
    pub fn work_per_byte(&self) -> usize {
        self.dfa.get_nfa().states().len()
    }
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
    fn what_re2j_accepts_has_its_meaning() {
        let longest = format!("dlq.{}", "a".repeat(245));
        let too_long = format!("{longest}a");
        let names = Vec::from_iter((0..400).map(|number| format!("orders-{number:04}"))).join("|");
        for (pattern, yes, no) in [
            (r"dlq\.[a-zA-Z0-9._-]{1,245}", longest.as_str(), too_long.as_str()),
            ("[a-zA-Z0-9._-]{1,1000}", "a.b", "a b"),
            (r"(\w{1,63}\.){1,10}\w{1,63}", "a.b.c", "a..c"),
            (names.as_str(), "orders-0399", "orders-0400"),
            (r"\pL+\p{Nd}", "aB1", "a_1"),
            (r"[\p{Lu}\p{Pd}]+", "A-B", "A-b"),
            (r"\PL\p{^N}\P{^Ll}", "1ab", "11b"),
            (r"(?i)\p{Lu}", "a", "1"),
            (r"a\p{Lo}*", "a", "ab"),
            (r"\141\055\x62\x{63}", "a-bc", "a-b"),
            (r"[\w-.]+", "a-b.c", "a,b"),
            ("[+--]+", "+,-", "."),
            ("[--.a]+", "-.a", "b"),
            ("[a-c-e]+", "b-e", "d"),
            ("[^]a]", "b", "]"),
            ("[a-zä-ü]+", "abc", "ABC"),
            ("[^ä]", "a", "aa"),
            ("a|[ä]", "a", "b"),
            ("ä+", "ää", "a"),
            ("a{,2}", "a{,2}", "aa"),
            ("{env}-a{2}", "{env}-aa", "env-aa"),
            ("a{02}|b{2,}", "bbb", "aa"),
            (r"\<a\>\_", "<a>_", "a_"),
            (r"\Q<a>", "<a>", "a"),
            ("(?P<1st>a)(?<second>b)", "ab", "a"),
            (r"^\Aa\b-\z$", "a-", "ab"),
        ] {
            let mut compiled =
                Pattern::new(pattern).unwrap_or_else(|| panic!("{pattern:?} is a pattern"));
            assert!(compiled.matches(yes), "{pattern:?} and {yes:?}");
            assert!(!compiled.matches(no), "{pattern:?} and {no:?}");
        }
    }

    #[test]
    fn what_re2j_refuses_is_not_taken_for_something_else() {
        for pattern in
            [r"\p{Alpha}", r"\p{L", r"\8", r"\xg1", r"a\", "[a", "[]", "[z-a]", "a{2,1}", "(?<!a)b"]
        {
            assert!(Pattern::new(pattern).is_none(), "{pattern:?}");
        }
    }

    #[test]
    fn a_slow_pattern_keeps_to_its_memory() {
        let mut slow = Pattern::new("(.*a.{100}){20}").expect("a pattern");
        for seed in 1..20_usize {
            let letter = |at: usize| if (at * at / seed).is_multiple_of(3) { 'a' } else { 'b' };
            assert!(!slow.matches(&String::from_iter((0..249).map(letter))));
            assert!(slow.cache.memory_usage() < GROUP_PATTERN_COMPILED_BYTES_MAX);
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
