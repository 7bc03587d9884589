//! Makes a program's operators and ordering functions see quoted numbers.

use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Def, Pattern, Term};
use jaq_core::path::Part;

/// A definition sees itself, so each function is first saved under another name.
const FUNCTIONS: &str = r#"
def _sort_by(f): sort_by(f);   def sort_by(f): _sort_by(f | _unquoted);   def sort: sort_by(.);
def _group_by(f): group_by(f); def group_by(f): _group_by(f | _unquoted);
def _min_by(f): min_by(f);     def min_by(f): _min_by(f | _unquoted);     def min: min_by(.);
def _max_by(f): max_by(f);     def max_by(f): _max_by(f | _unquoted);     def max: max_by(.);
def unique_by(f): [group_by(f)[][0]]; def unique: unique_by(.);
def add(f): reduce f as $x (null; . + $x); def add: add(.[]);
def abs: if . < 0 then -. end;
def _floor: floor; def floor: _down | _floor;
def _ceil: ceil;   def ceil: _up | _ceil;
def _round: round; def round: _nearest | _round;
def _fabs: fabs;   def fabs: _unquoted | _fabs;
def _sqrt: sqrt;   def sqrt: _unquoted | _sqrt;
def _isnan: isnan; def isnan: _unquoted | _isnan;
def _todate: todate; def todate: _unquoted | _todate;
def _pow(a; b): pow(a; b); def pow(a; b): _pow(a | _unquoted; b | _unquoted);
def _range(a; b; c): range(a; b; c); def range(a; b; c): _range(a | _unquoted; b | _unquoted; c | _unquoted);
def range(a; b): range(a; b; 1); def range(b): range(0; b);
def _bsearch($x): bsearch($x); def bsearch($x): if $x | isnumber then _unquoted end | _bsearch($x);
def isinfinite: . == infinite or . == -infinite;
def _contains($x): contains($x);
def contains($x): _contains($x) or (_unquoted | _contains($x | _unquoted));
def inside(all): . as $x | all | contains($x);
def _indices($x): indices($x);
def indices($x): if isarray and ($x | isarray | not) then map(. == $x) | _indices(true) else _indices($x) end;
def index($x): indices($x)[0]; def rindex($x): indices($x)[-1];
def tostring: "\(.)";
"#;

/// The definitions that end with the program, as `_main` with these parameters.
pub(in crate::jq) fn definitions<'s>(
    code: &'s str,
    parameters: &[&'s str],
) -> Option<Vec<Def<&'s str>>> {
    let mut all = jaq_core::load::parse(FUNCTIONS, |parser| parser.defs())?;
    let body = jaq_core::load::parse(code, |parser| parser.term())?;
    all.push(Def { name: "_main", args: parameters.to_vec(), body });
    all.iter_mut().for_each(|definition| rewrite(&mut definition.body));
    Some(all)
}

fn rewrite(term: &mut Term<&str>) {
    children(term).into_iter().for_each(rewrite);
    let binary = |left, operator, right| Term::BinOp(Box::new(left), operator, Box::new(right));
    *term = match std::mem::take(term) {
        Term::BinOp(left, BinaryOp::Cmp(test), right) => {
            binary(Term::Call("!compare", vec![*left, *right]), BinaryOp::Cmp(test), Term::Num("0"))
        }
        Term::BinOp(left, BinaryOp::Math(operator), right) => {
            Term::Call(operator.as_str(), vec![*left, *right])
        }
        Term::BinOp(path, BinaryOp::UpdateMath(operator), right) => {
            let update = binary(
                *path,
                BinaryOp::Update,
                Term::Call(operator.as_str(), vec![Term::Id, Term::Var("$!")]),
            );
            binary(*right, BinaryOp::Pipe(Some(Pattern::Var("$!"))), update)
        }
        Term::Neg(operand) => Term::Neg(
            binary(*operand, BinaryOp::Pipe(None), Term::Call("_unquoted", Vec::new())).into(),
        ),
        // Joining copies the string, so that it no longer stands for a number.
        Term::Str(format, mut parts) if matches!(parts[..], [StrPart::Term(_)]) => {
            parts.insert(0, StrPart::Str(""));
            Term::Str(format, parts)
        }
        other => other,
    };
}

fn children<'a, 's>(term: &'a mut Term<&'s str>) -> Vec<&'a mut Term<&'s str>> {
    match term {
        Term::Id
        | Term::Recurse
        | Term::Num(_)
        | Term::Break(_)
        | Term::Var(_)
        | Term::Arr(None) => Vec::new(),
        Term::Arr(Some(one)) | Term::Neg(one) | Term::Label(_, one) | Term::TryCatch(one, None) => {
            vec![one]
        }
        Term::BinOp(one, _, other) | Term::TryCatch(one, Some(other)) => vec![one, other],
        Term::Str(_, parts) => parts
            .iter_mut()
            .filter_map(|part| if let StrPart::Term(term) = part { Some(term) } else { None })
            .collect(),
        Term::Obj(members) => {
            members.iter_mut().flat_map(|(name, value)| value.iter_mut().chain([name])).collect()
        }
        Term::Fold(_, items, _, steps) => steps.iter_mut().chain([&mut **items]).collect(),
        Term::IfThenElse(branches, rest) => branches
            .iter_mut()
            .flat_map(|(test, then)| [test, then])
            .chain(rest.as_deref_mut())
            .collect(),
        Term::Def(definitions, body) => {
            definitions.iter_mut().map(|it| &mut it.body).chain([&mut **body]).collect()
        }
        Term::Call(_, arguments) => arguments.iter_mut().collect(),
        Term::Path(start, path) => {
            let indexes = path.0.iter_mut().flat_map(|(part, _)| match part {
                Part::Index(index) => [Some(index), None],
                Part::Range(from, to) => [from.as_mut(), to.as_mut()],
            });
            indexes.flatten().chain([&mut **start]).collect()
        }
    }
}
