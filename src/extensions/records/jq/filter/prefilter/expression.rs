//! The subset of jq that a prefilter understands. A prefilter rejects records without sending them
//! to the child process that runs jq. The subset has no `def`, so every function name refers to one
//! of jq's builtins.

use super::value::{Arithmetic, Kind, Value};
use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Term};
use jaq_core::ops::{Cmp, Math};
use jaq_core::path::{Opt, Part};
use serde::{Deserialize, Serialize};

/// The deepest nesting of a prefilter's expression. The expression is sent as JSON, in which each
/// of its levels takes up to four levels of nesting, and serde_json parses at most 128.
const PREFILTER_NESTING_MAX: usize = 24;

/// A jq expression, in the form in which a prefilter evaluates it.
#[derive(Serialize, Deserialize)]
pub(super) enum Expression {
    /// A term that only jq can evaluate. A record whose evaluation never reaches it can still be
    /// rejected.
    Unknown,
    Null,
    Bool(bool),
    Integer(i64),
    /// A double as its bits, because sending it as a JSON number might round it.
    Float(u64),
    Text(String),
    /// Each step, and whether `?` follows it.
    Path(Vec<(Step, bool)>),
    Pipe(Box<[Self; 2]>),
    /// jq's `a, b, …`: the results of each expression in turn.
    Sequence(Vec<Self>),
    /// jq's `a // b`.
    Alternative(Box<[Self; 2]>),
    /// A chain of `or` if `stop` is true, or else of `and`. It ends at the first term whose truth
    /// equals `stop`.
    Logic {
        stop: bool,
        terms: Vec<Self>,
    },
    /// `any` if `stop` is true, or else `all`, over the `results` of an expression.
    Quantifier {
        stop: bool,
        results: Box<Self>,
    },
    /// The condition, the `then` branch and the `else` branch.
    If(Box<[Self; 3]>),
    /// A comparison of two operands, with its results for less, equal and greater.
    Compare(Box<[Self; 2]>, [bool; 3]),
    /// An arithmetic operation on two operands.
    Calculate(Box<[Self; 2]>, Arithmetic),
    /// Tests whether a string matches any of these needles.
    Find(Vec<Needle>),
    /// jq's `has`, with a constant key.
    Has(String),
    /// Passes on only values of this type, as `numbers` and `strings` do.
    Only(Kind),
    Type,
    Length,
    ToString,
    ToNumber,
    /// `ascii_upcase` or `ascii_downcase`.
    Case {
        is_upper: bool,
    },
}

/// One step of a path such as `.a[0]`.
#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    Name(String),
    Index(usize),
    /// `.[]`, which yields every element.
    Each,
}

/// A text to find in a string, optionally anchored at its start or end.
#[derive(Serialize, Deserialize)]
pub(super) struct Needle {
    pub(super) text: String,
    pub(super) at_start: bool,
    pub(super) at_end: bool,
}

impl Expression {
    const IDENTITY: Self = Self::Path(Vec::new());
    const EMPTY: Self = Self::Sequence(Vec::new());

    /// Converts a parsed jq term at nesting level `depth`, or returns `None` if it is outside the
    /// subset.
    pub(super) fn of(term: &Term<&str>, depth: usize) -> Option<Self> {
        let inner = |term| Self::of_child(term, depth);
        Some(match term {
            _ if depth > PREFILTER_NESTING_MAX => return None,
            Term::Id => Self::IDENTITY,
            Term::Num(digits) => match Value::number(digits.as_bytes())? {
                Value::Integer(number) => Self::Integer(number),
                number => Self::Float(number.float()?.to_bits()),
            },
            Term::Str(..) => Self::Text(string_literal(term)?),
            Term::Neg(term) => {
                Self::Calculate([Self::Integer(0), inner(term)].into(), Arithmetic::Subtract)
            }
            // The handler of `try` is ignored, because a record that causes an error goes to jq in
            // any case.
            Term::TryCatch(body, _) => inner(body),
            Term::IfThenElse(branches, otherwise) => {
                let [(condition, then)] = &branches[..] else { return None };
                let otherwise = otherwise.as_deref().map_or(Self::IDENTITY, inner);
                Self::If([inner(condition), inner(then), otherwise].into())
            }
            Term::Path(start, parts) => {
                inner(start).pipe(Self::Path(parts.0.iter().map(step).collect::<Option<_>>()?))
            }
            Term::BinOp(left, operator, right) => Self::binary(left, operator, right, depth)?,
            Term::Call(name, arguments) => Self::call(name, arguments, depth)?,
            _ => return None,
        })
    }

    /// Converts an operand of a term. An operand outside the subset becomes `Unknown`.
    fn of_child(term: &Term<&str>, depth: usize) -> Self {
        Self::of(term, depth + 1).unwrap_or(Self::Unknown)
    }

    fn binary<'s>(
        left: &Term<&'s str>,
        operator: &BinaryOp<&'s str>,
        right: &Term<&'s str>,
        depth: usize,
    ) -> Option<Self> {
        let inner = |term| Self::of_child(term, depth);
        let both_sides = || Box::new([inner(left), inner(right)]);
        let chain =
            || flatten_operands(vec![right, left], operator).into_iter().map(inner).collect();
        Some(match operator {
            BinaryOp::Pipe(None) => inner(left).pipe(inner(right)),
            BinaryOp::Comma => Self::Sequence(chain()),
            BinaryOp::Alt => Self::Alternative(both_sides()),
            BinaryOp::Or => Self::Logic { stop: true, terms: chain() },
            BinaryOp::And => Self::Logic { stop: false, terms: chain() },
            BinaryOp::Cmp(operator) => Self::Compare(both_sides(), results_by_ordering(*operator)),
            BinaryOp::Math(Math::Add) => Self::Calculate(both_sides(), Arithmetic::Add),
            BinaryOp::Math(Math::Sub) => Self::Calculate(both_sides(), Arithmetic::Subtract),
            BinaryOp::Math(Math::Mul) => Self::Calculate(both_sides(), Arithmetic::Multiply),
            BinaryOp::Math(Math::Div) => Self::Calculate(both_sides(), Arithmetic::Divide),
            BinaryOp::Math(Math::Rem) => Self::Calculate(both_sides(), Arithmetic::Remainder),
            _ => return None,
        })
    }

    fn call(name: &str, arguments: &[Term<&str>], depth: usize) -> Option<Self> {
        let inner = |term| Self::of_child(term, depth);
        let find = |term, at_start, at_end| {
            Some(Self::Find(vec![Needle { text: string_literal(term)?, at_start, at_end }]))
        };
        let quantifier = |items: Self, test| Self::Quantifier {
            stop: name == "any",
            results: items.pipe(inner(test)).into(),
        };
        Some(match (name, arguments) {
            ("null", []) => Self::Null,
            ("true" | "false", []) => Self::Bool(name == "true"),
            ("empty", []) => Self::EMPTY,
            ("not", []) => Self::If([Self::IDENTITY, Self::Bool(false), Self::Bool(true)].into()),
            ("select", [test]) => Self::If([inner(test), Self::IDENTITY, Self::EMPTY].into()),
            ("any" | "all", [test]) => quantifier(Self::Path(vec![(Step::Each, false)]), test),
            ("any" | "all", [items, test]) => quantifier(inner(items), test),
            ("startswith", [text]) => find(text, true, false)?,
            ("endswith", [text]) => find(text, false, true)?,
            ("contains", [text]) => find(text, false, false)?,
            ("test", [pattern]) => Self::Find(needles(&string_literal(pattern)?)?),
            // Lowering the ASCII letters is enough, because jaq's flag `i` folds only those.
            ("test", [pattern, flags]) if string_literal(flags)? == "i" => {
                let needles = needles(&string_literal(pattern)?.to_ascii_lowercase())?;
                Self::Case { is_upper: false }.pipe(Self::Find(needles))
            }
            ("has", [name]) => Self::Has(string_literal(name)?),
            ("numbers", []) => Self::Only(Kind::Number),
            ("strings", []) => Self::Only(Kind::String),
            ("arrays", []) => Self::Only(Kind::Array),
            ("objects", []) => Self::Only(Kind::Object),
            ("type", []) => Self::Type,
            ("length", []) => Self::Length,
            ("tostring", []) => Self::ToString,
            ("tonumber", []) => Self::ToNumber,
            ("ascii_downcase", []) => Self::Case { is_upper: false },
            ("ascii_upcase", []) => Self::Case { is_upper: true },
            _ => return None,
        })
    }

    fn pipe(self, next: Self) -> Self {
        match (self, next) {
            (Self::Path(first), Self::Path(rest)) => {
                Self::Path(first.into_iter().chain(rest).collect())
            }
            (first, next) => Self::Pipe([first, next].into()),
        }
    }
}

/// Returns the operator's results for a left operand that is less, equal and greater.
fn results_by_ordering(operator: Cmp) -> [bool; 3] {
    [-1, 0, 1].map(|left| operator.run(&left, &0))
}

/// Flattens a chain of one associative operator. `pending` has its operands, last first.
fn flatten_operands<'a, 's>(
    mut pending: Vec<&'a Term<&'s str>>,
    operator: &BinaryOp<&'s str>,
) -> Vec<&'a Term<&'s str>> {
    let mut all = Vec::new();
    let operator = std::mem::discriminant(operator);
    while let Some(term) = pending.pop() {
        match term {
            Term::BinOp(left, other, right) if std::mem::discriminant(other) == operator => {
                pending.extend([&**right, &**left]);
            }
            _ => all.push(term),
        }
    }
    all
}

fn step((part, option): &(Part<Term<&str>>, Opt)) -> Option<(Step, bool)> {
    let step = match part {
        Part::Index(Term::Num(digits)) => Step::Index(digits.parse().ok()?),
        Part::Index(name) => Step::Name(string_literal(name)?),
        Part::Range(None, None) => Step::Each,
        Part::Range(..) => return None,
    };
    Some((step, matches!(option, Opt::Optional)))
}

/// The text of a string without interpolation.
fn string_literal(term: &Term<&str>) -> Option<String> {
    let Term::Str(None, parts) = term else { return None };
    let text = |part: &StrPart<&str, Term<&str>>| match part {
        StrPart::Str(text) => Some((*text).to_owned()),
        StrPart::Char(character) => Some(character.to_string()),
        StrPart::Term(_) => None,
    };
    parts.iter().map(text).collect()
}

/// Parses a regular expression that is only a choice of words, such as `^a|b\.c$`. Any other may be
/// too slow to run outside the jq process.
fn needles(pattern: &str) -> Option<Vec<Needle>> {
    let needle = |choice: &str| {
        let text = choice.strip_prefix('^').unwrap_or(choice);
        let text = text.strip_suffix('$').unwrap_or(text);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b" _-@:/,=".contains(&byte);
        (!text.is_empty() && text.replace("\\.", "").bytes().all(is_plain)).then(|| Needle {
            text: text.replace("\\.", "."),
            at_start: choice.starts_with('^'),
            at_end: choice.ends_with('$'),
        })
    };
    pattern.split('|').map(needle).collect()
}
