//! Compiles and evaluates jq programs with the crate jaq. Nothing here limits time, memory or
//! stack, so a user's program belongs in a child process.

use super::numbers::{self, FieldNames, NumberRules, Subject};
use super::{ambiguity, members};
use jaq_core::data::{DataT, HasLut};
use jaq_core::load::parse::Def;
use jaq_core::load::{self, Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Filter, Lut, Vars};
use jaq_json::Val;
use std::collections::BTreeSet;

/// A jq program that is ready to run.
pub struct Compiled {
    filter: Filter<Data>,
    /// The field names that the program mentions.
    names: FieldNames,
}

/// Tells jaq the types of values, and of the data that functions get.
pub(super) struct Data;

/// The data that jaq passes to functions while a program runs.
#[derive(Clone)]
pub(super) struct Context<'a> {
    /// jaq's look-up table of the program's compiled terms.
    lut: &'a Lut<Data>,
    /// Purlin's operators on numbers, for this program and the current record.
    pub(super) rules: NumberRules<'a>,
}

impl DataT for Data {
    type V<'a> = Val;
    type Data<'a> = Context<'a>;
}

impl<'a> HasLut<'a, Data> for Context<'a> {
    fn lut(&self) -> &'a Lut<Data> {
        self.lut
    }
}

/// Compiles a program, or says what is wrong with it.
pub fn compile(code: &str, variables: &[&'static str]) -> Result<Compiled, String> {
    // The program is rewritten below, to use Purlin's operators on numbers. It is first compiled as
    // it is, so that errors refer to its author's text.
    compile_with_definitions(Vec::new(), code, variables)?;
    ambiguity::refuse(code)?;
    let call = if variables.is_empty() {
        "_main".to_owned()
    } else {
        format!("_main({})", variables.join(";"))
    };
    let (definitions, names) = bodies(code)
        .find_map(|body| numbers::definitions(body, variables))
        .ok_or("expected a term")?;
    Ok(Compiled { filter: compile_with_definitions(definitions, &call, variables)?, names })
}

/// Returns the candidates for a program's body: the whole text, and what follows each semicolon.
/// Callers take the first candidate that parses. That skips a `module` header, which has no effect
/// and ends at a semicolon.
fn bodies(code: &str) -> impl Iterator<Item = &str> {
    [code].into_iter().chain(code.match_indices(';').map(|(at, _)| &code[at + 1..]))
}

/// Returns the literal names by which a valid program may look up columns. The columns may be those
/// of a table's row, or of a database's change event.
pub fn member_names(code: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if let Some(mut body) = bodies(code).find_map(|body| load::parse(body, |parser| parser.term()))
    {
        members::collect(&mut body, &mut names);
    }
    names
}

fn compile_with_definitions(
    extra_definitions: Vec<Def<&str>>,
    code: &str,
    variables: &[&'static str],
) -> Result<Filter<Data>, String> {
    let mut definitions: Vec<Def<&str>> =
        jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()).collect();
    definitions.extend(extra_definitions);
    let functions =
        jaq_core::funs().chain(jaq_std::funs()).chain(jaq_json::funs()).chain(numbers::functions());
    let arena = Arena::default();
    let modules =
        Loader::new(definitions).load(&arena, File { code, path: () }).map_err(|errors| {
            let causes = errors.iter().filter_map(|(_, error)| explain_syntax(error));
            causes.collect::<Vec<_>>().join("; ")
        })?;
    let compiler =
        Compiler::default().with_funs(functions).with_global_vars(variables.iter().copied());
    compiler.compile(modules).map_err(|errors| {
        let undefined = errors.iter().flat_map(|(_, errors)| errors);
        let causes = undefined.map(|(name, kind)| format!("undefined {} `{name}`", kind.as_str()));
        causes.collect::<Vec<_>>().join("; ")
    })
}

fn explain_syntax(error: &load::Error<&str>) -> Option<String> {
    let (expected, found) = match error {
        load::Error::Io(_) => return Some("modules cannot be imported".to_owned()),
        load::Error::Lex(errors) => errors.first().map(|(what, at)| (what.as_str(), *at))?,
        load::Error::Parse(errors) => errors.first().map(|(what, at)| (what.as_str(), *at))?,
    };
    Some(match found.chars().take(30).collect::<String>().as_str() {
        "" => format!("expected {expected} at the end"),
        found => format!("expected {expected} at `{found}`"),
    })
}

/// Runs a program on `value`, and returns its results. `variables` has the values of the names that
/// `compile` got, in the same order. `subject` is the record in progress, which collects warnings.
pub fn evaluate<'a>(
    filter: &'a Compiled,
    value: Val,
    variables: &[Val],
    subject: &'a Subject,
) -> impl Iterator<Item = Result<Val, String>> + use<'a> {
    let rules = NumberRules::new(subject, &filter.names);
    let filter = &filter.filter;
    let context =
        Ctx::<Data>::new(Context { lut: &filter.lut, rules }, Vars::new(variables.to_vec()));
    filter.id.run((context, value)).map(|result| {
        result.map_err(|exception| match exception.get_err() {
            Ok(error) => format!("jq: {error}"),
            Err(_) => "jq: the filter halted".to_owned(),
        })
    })
}
