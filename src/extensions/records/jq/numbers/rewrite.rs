//! Rewrites a jq program, so that its operators and functions follow this crate's rules for numbers
//! that records hold as text. A *declared* number is a field that its schema declares numeric,
//! although JSON shows it as a string.
//!
//! Operators become calls of the native functions in the module `functions`. Among those, `_shown`
//! turns a declared number into text, and `_unquoted` turns it into a plain number. The `_all_`
//! forms also convert nested values. `_spelled` gives the number that a text spells, if any, and
//! `_number` gives an operand for arithmetic.
//!
//! The bodies of jq's builtins are not rewritten, because they tell types apart by jq's own
//! comparisons. For example, `isnumber` is `. > true and . < ""`.

use super::fields::FieldNames;
use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Def, Pattern, Term};
use jaq_core::ops::{Cmp, Math};
use jaq_core::path::{Opt, Part, Path};

/// Each conversion, and the functions that need it for their input and arguments. A digit after a
/// slash is a number of arguments.
pub(super) const CONVERSIONS: [(&str, &str); 8] = [
    (
        "_shown",
        "length utf8bytelength explode ascii_downcase ascii_upcase trim ltrim rtrim fromjson \
         fromdate fromdateiso8601 toboolean startswith/1 endswith/1 ltrimstr/1 rtrimstr/1 \
         strptime/1 split/1 split/2 splits/1 splits/2 test/1 test/2 match/1 match/2 capture/1 \
         capture/2 scan/1 scan/2 sub/2 sub/3 gsub/2 gsub/3",
    ),
    (
        "_all_shown",
        "tostring tojson join/1 @text @json @html @htmld @uri @urid @sh @base64 @base64d",
    ),
    ("_unquoted", "type isnumber isstring isnan isinfinite isfinite isnormal"),
    (
        "_number",
        "acos acosh asin asinh atan atanh cbrt cos cosh erf erfc exp exp10 exp2 expm1 fabs frexp \
         gamma ilogb j0 j1 lgamma log log10 log1p log2 logb modf nearbyint pow10 rint significand \
         sin sinh sqrt tan tanh tgamma trunc y0 y1 todate todateiso8601 gmtime localtime atan2/2 \
         copysign/2 drem/2 fdim/2 fmax/2 fmin/2 fmod/2 hypot/2 ldexp/2 pow/2 remainder/2 scalb/2 \
         scalbln/2 fma/3 range/1 range/2 range/3",
    ),
    ("_spelled", "tonumber"),
    ("_down", "floor"),
    ("_up", "ceil"),
    ("_nearest", "round"),
];

/// Replacements for jq's functions. Within a jq definition, its own name is a recursive call. So a
/// replacement that needs the original, such as `limit`, first saves it under another name
/// (`_limit`).
const FUNCTIONS: &str = r#"
def sort_by(f): _sorted(.; map([f])); def sort: _sorted(.; .);
def min_by(f): sort_by(f)[0];  def min: sort[0];
def max_by(f): sort_by(f)[-1]; def max: sort[-1];
def group_by(f): _grouped(.; map([f]));
def unique_by(f): [group_by(f)[][0]]; def unique: unique_by(.);
def add(f): [f] | _sum; def add: _sum;
def abs: if . < 0 then -. end;
def numbers: select(_unquoted | isnumber); def strings: select(_unquoted | isstring);
def finites: select(_unquoted | isfinite); def normals: select(_unquoted | isnormal);
def _limit($n; f): limit($n; f); def limit($n; f): _limit($n | _number; f);
def _skip($n; f): skip($n; f); def skip($n; f): _skip($n | _number; f);
def nth($n; f): first(skip($n; f)); def nth($n): .[$n];
def _has($key): has($key); def has($key): _has(_key(.; $key));
def in(all): . as $key | all | has($key);
def getpath($keys): reduce $keys[] as $key (.; .[$key]);
def setpath($keys; $value): getpath($keys) = $value;
def delpaths($paths): reduce $paths[] as $keys (.; getpath($keys) |= empty);
def _strflocaltime($f): strflocaltime($f); def strflocaltime($f): _number | _strflocaltime($f);
def _strftime($f): strftime($f); def strftime($f): _number | _strftime($f);
def _bsearch($x): bsearch($x);
def bsearch($x): if $x | _unquoted | isnumber then _all_unquoted end | _bsearch($x | _unquoted);
def _contains($x): contains($x);
def contains($x):
    (_all_shown | _contains($x | _all_shown)) or (_all_numeric | _contains($x | _all_numeric));
def inside(all): . as $x | all | contains($x);
def _indices($x): indices($x);
def indices($x):
    if isarray and ($x | isarray | not) then _equal_items(.; $x) | _indices(true)
    else _shown | _indices($x | _shown) end;
def index($x): indices($x)[0]; def rindex($x): indices($x)[-1];
def _sliced: if isstring and (_unquoted | isnumber) then _shown end;
"#;

/// Returns jq definitions, and the field names that the program uses. The last definition is
/// `_main`, the rewritten program with these `parameters`. The others replace functions of jq.
pub(in crate::jq) fn definitions<'s>(
    code: &'s str,
    parameters: &[&'s str],
) -> Option<(Vec<Def<&'s str>>, FieldNames)> {
    let mut all: Vec<Def<&str>> = jaq_core::load::parse(FUNCTIONS, |parser| parser.defs())?;
    all.iter_mut().for_each(|definition| rewrite(&mut definition.body, &mut FieldNames::default()));
    for (conversion, functions) in CONVERSIONS {
        for function in functions.split_whitespace() {
            let (name, arity) = function.split_once('/').unwrap_or((function, "0"));
            if code.contains(name) {
                all.extend(wrap_with_conversion(name, arity.parse().ok()?, conversion));
            }
        }
    }
    let mut body = jaq_core::load::parse(code, |parser| parser.term())?;
    let mut names = FieldNames::default();
    rewrite(&mut body, &mut names);
    all.push(Def { name: "_main", args: parameters.to_vec(), body });
    Some((all, names))
}

/// Redefines a function, so that its input and arguments pass through `conversion`.
fn wrap_with_conversion<'s>(name: &'s str, arity: usize, conversion: &'s str) -> [Def<&'s str>; 2] {
    let parameters = &["a", "b", "c"][..arity];
    let arguments = || parameters.iter().map(|parameter| Term::Call(*parameter, Vec::new()));
    let call = Term::Call("saved ", arguments().map(|term| pipe_into(term, conversion)).collect());
    // A function such as `pow(.a; 2)` takes its numbers from the arguments alone.
    let body = if conversion == "_number" && arity > 0 {
        call
    } else {
        binary(Term::Call(conversion, Vec::new()), BinaryOp::Pipe(None), call)
    };
    [
        Def {
            name: "saved ",
            args: parameters.to_vec(),
            body: Term::Call(name, arguments().collect()),
        },
        Def { name, args: parameters.to_vec(), body },
    ]
}

fn binary<'s>(
    left: Term<&'s str>,
    operator: BinaryOp<&'s str>,
    right: Term<&'s str>,
) -> Term<&'s str> {
    Term::BinOp(Box::new(left), operator, Box::new(right))
}

/// Builds the term `term | function`.
fn pipe_into<'s>(term: Term<&'s str>, function: &'s str) -> Term<&'s str> {
    binary(term, BinaryOp::Pipe(None), Term::Call(function, Vec::new()))
}

/// Whether a rewritten term is meant as a string, whatever the record holds. Examples are a string
/// literal, a slice and a call of `tostring`.
fn is_text(term: &Term<&str>) -> bool {
    const FUNCTIONS: &str = "tostring tojson join ascii_downcase ascii_upcase";
    match term {
        Term::Str(..) | Term::Call("text +" | "text *", _) => true,
        Term::Call(name, _) => {
            name.starts_with('@') || FUNCTIONS.split(' ').any(|function| function == *name)
        }
        Term::BinOp(_, BinaryOp::Pipe(_), last) => is_text(last),
        Term::Path(_, Path(parts)) => {
            matches!(parts.last(), Some((Part::Range(from, to), _)) if from.is_some() || to.is_some())
        }
        _ => false,
    }
}

/// The function for an operator with these operands, which are rewritten already.
fn math_function_name(operator: Math, operands: &[&Term<&str>]) -> &'static str {
    match operator {
        Math::Add if operands.iter().any(|operand| is_text(operand)) => "text +",
        Math::Div if operands.iter().any(|operand| is_text(operand)) => "text /",
        Math::Mul if operands.iter().any(|operand| matches!(operand, Term::Str(..))) => "text *",
        _ => operator.as_str(),
    }
}

/// The function for a comparison. `has_text` says that an operand is meant as a string.
fn comparison_function_name(test: Cmp, has_text: bool) -> &'static str {
    match test {
        Cmp::Lt if has_text => "text <",
        Cmp::Le if has_text => "text <=",
        Cmp::Gt if has_text => "text >",
        Cmp::Ge if has_text => "text >=",
        _ => test.as_str(),
    }
}

/// Rewrites a term and its children in place, and adds the names that they use to `names`.
fn rewrite(term: &mut Term<&str>, names: &mut FieldNames) {
    collect_names(term, names);
    children(term).into_iter().for_each(|child| rewrite(child, names));
    *term = match std::mem::take(term) {
        Term::BinOp(left, BinaryOp::Cmp(test), right) => Term::Call(
            comparison_function_name(test, is_text(&left) || is_text(&right)),
            vec![*left, *right],
        ),
        Term::BinOp(left, BinaryOp::Math(operator), right) => {
            Term::Call(math_function_name(operator, &[&left, &right]), vec![*left, *right])
        }
        Term::BinOp(path, BinaryOp::UpdateMath(operator), right) => {
            let call = Term::Call(
                math_function_name(operator, &[&right]),
                vec![Term::Id, Term::Var("$!")],
            );
            let update = binary(*path, BinaryOp::Update, call);
            binary(*right, BinaryOp::Pipe(Some(Pattern::Var("$!"))), update)
        }
        Term::Neg(operand) if !matches!(*operand, Term::Num(_)) => pipe_into(*operand, "_negated"),
        Term::Str(format, parts) => {
            let shown = |part| match part {
                StrPart::Term(term) => StrPart::Term(pipe_into(term, "_all_shown")),
                other => other,
            };
            Term::Str(format, parts.into_iter().map(shown).collect())
        }
        // The value that a path slices first passes `_sliced`, which turns a declared number into
        // text. The bounds are turned into plain numbers.
        Term::Path(start, Path(mut parts)) => {
            for (part, _) in &mut parts {
                if let Part::Range(from, to) = part {
                    for bound in [from, to] {
                        *bound = bound.take().map(|term| pipe_into(term, "_unquoted"));
                    }
                }
            }
            let slice = parts.iter().position(
                |(part, _)| matches!(part, Part::Range(from, to) if from.is_some() || to.is_some()),
            );
            match slice.map(|at| parts.split_off(at)) {
                Some(rest) => {
                    let whole = pipe_into(build_path(*start, parts), "_sliced");
                    build_path(whole, rest)
                }
                None => build_path(*start, parts),
            }
        }
        other => other,
    };
}

/// Builds a path in which a declared number can index an array, by passing each computed index
/// through `_key`. The computed indexes and bounds are first bound to variables, in jq's order,
/// because the two see different inputs. In `.a[.i]`, jq evaluates `.i` on the path's input, while
/// `_key` needs the container `.a`.
fn build_path<'s>(
    start: Term<&'s str>,
    mut parts: Vec<(Part<Term<&'s str>>, Opt)>,
) -> Term<&'s str> {
    const VARIABLES: [&str; 8] = ["$!0", "$!1", "$!2", "$!3", "$!4", "$!5", "$!6", "$!7"];
    let pipe = |left, right| binary(left, BinaryOp::Pipe(None), right);
    let bind = |value, name, body| binary(value, BinaryOp::Pipe(Some(Pattern::Var(name))), body);
    let computed: Vec<_> = index_terms(&mut parts).filter(|term| !is_constant(term)).collect();
    if computed.is_empty() || computed.len() > VARIABLES.len() {
        return if parts.is_empty() { start } else { Term::Path(start.into(), Path(parts)) };
    }
    let bound = computed.into_iter().zip(VARIABLES);
    let bound: Vec<_> =
        bound.map(|(term, name)| (std::mem::replace(term, Term::Var(name)), name)).collect();
    let steps = parts.into_iter().map(|(part, optional)| {
        let part = match part {
            Part::Index(key @ Term::Var(_)) => Part::Index(Term::Call("_key", vec![Term::Id, key])),
            other => other,
        };
        Term::Path(Term::Id.into(), Path(vec![(part, optional)]))
    });
    let bound = bound.into_iter();
    let steps = steps.fold(Term::Id, pipe);
    // A path that starts at `.` does not bind its input to a variable, because a second reference
    // would make every update copy the input.
    if matches!(start, Term::Id) {
        return bound.rfold(steps, |body, (term, name)| bind(term, name, body));
    }
    let body =
        bound.rfold(steps, |body, (term, name)| bind(pipe(Term::Var("$!in"), term), name, body));
    bind(Term::Id, "$!in", pipe(start, body))
}

fn is_constant(term: &Term<&str>) -> bool {
    match term {
        Term::Num(_) => true,
        Term::Str(_, parts) => !parts.iter().any(|part| matches!(part, StrPart::Term(_))),
        Term::Neg(operand) => is_constant(operand),
        _ => false,
    }
}

/// The indexes and bounds of a path.
fn index_terms<'a, 's>(
    parts: &'a mut [(Part<Term<&'s str>>, Opt)],
) -> impl Iterator<Item = &'a mut Term<&'s str>> {
    let of_each = parts.iter_mut().flat_map(|(part, _)| match part {
        Part::Index(index) => [Some(index), None],
        Part::Range(from, to) => [from.as_mut(), to.as_mut()],
    });
    of_each.flatten()
}

/// Adds the field names and string literals of this one term to `names`.
fn collect_names(term: &Term<&str>, names: &mut FieldNames) {
    let mut add_name = |term: &Term<&str>, is_operand| {
        let Term::Path(_, Path(parts)) = term else { return };
        let name = parts.iter().rev().find_map(|(part, _)| match part {
            Part::Index(Term::Str(None, name)) => name.first(),
            _ => None,
        });
        if let Some(StrPart::Str(name)) = name {
            names.add(name, is_operand);
        }
    };
    match term {
        Term::BinOp(_, BinaryOp::Cmp(Cmp::Eq | Cmp::Ne), _) => {}
        Term::BinOp(
            left,
            BinaryOp::Cmp(_) | BinaryOp::Math(_) | BinaryOp::UpdateMath(_),
            right,
        ) => {
            add_name(left, true);
            add_name(right, true);
        }
        Term::Str(None, parts) => match parts[..] {
            [] => names.add_string(""),
            [StrPart::Str(text)] => names.add_string(text),
            _ => {}
        },
        _ => add_name(term, false),
    }
}

/// The terms that give the keys of a pattern.
fn pattern_keys<'a, 's>(pattern: &'a mut Pattern<&'s str>) -> Vec<&'a mut Term<&'s str>> {
    match pattern {
        Pattern::Var(_) => Vec::new(),
        Pattern::Arr(items) => items.iter_mut().flat_map(pattern_keys).collect(),
        Pattern::Obj(members) => members
            .iter_mut()
            .flat_map(|(key, inner)| pattern_keys(inner).into_iter().chain([key]))
            .collect(),
    }
}

pub(in crate::jq) fn children<'a, 's>(term: &'a mut Term<&'s str>) -> Vec<&'a mut Term<&'s str>> {
    match term {
        Term::Id
        | Term::Recurse
        | Term::Num(_)
        | Term::Break(_)
        | Term::Var(_)
        | Term::Arr(None) => Vec::new(),
        Term::Arr(Some(child))
        | Term::Neg(child)
        | Term::Label(_, child)
        | Term::TryCatch(child, None) => {
            vec![child]
        }
        Term::BinOp(child, BinaryOp::Pipe(Some(pattern)), other) => {
            pattern_keys(pattern).into_iter().chain([&mut **child, &mut **other]).collect()
        }
        Term::BinOp(child, _, other) | Term::TryCatch(child, Some(other)) => vec![child, other],
        Term::Str(_, parts) => parts
            .iter_mut()
            .filter_map(|part| if let StrPart::Term(term) = part { Some(term) } else { None })
            .collect(),
        Term::Obj(members) => {
            members.iter_mut().flat_map(|(name, value)| value.iter_mut().chain([name])).collect()
        }
        Term::Fold(_, items, pattern, steps) => {
            steps.iter_mut().chain([&mut **items]).chain(pattern_keys(pattern)).collect()
        }
        Term::IfThenElse(branches, rest) => branches
            .iter_mut()
            .flat_map(|(test, then)| [test, then])
            .chain(rest.as_deref_mut())
            .collect(),
        Term::Def(definitions, body) => definitions
            .iter_mut()
            .map(|definition| &mut definition.body)
            .chain([&mut **body])
            .collect(),
        Term::Call(_, arguments) => arguments.iter_mut().collect(),
        Term::Path(start, path) => index_terms(&mut path.0).chain([&mut **start]).collect(),
    }
}
