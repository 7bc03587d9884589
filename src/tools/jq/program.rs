//! Compiles and evaluates jq programs with jaq, without any limits.

use jaq_core::data::JustLut;
use jaq_core::load::{self, Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Vars};
use jaq_json::Val;

pub(crate) type Compiled = jaq_core::Filter<JustLut<Val>>;

/// Compiles a program, or says what is wrong with it.
pub(crate) fn compile(code: &str, variables: &[&'static str]) -> Result<Compiled, String> {
    let definitions = jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs());
    let functions = jaq_core::funs().chain(jaq_std::funs()).chain(jaq_json::funs());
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

/// The results of a program. `variables` are in the order in which it was compiled.
pub(crate) fn evaluate<'a>(
    filter: &'a Compiled,
    value: Val,
    variables: &[Val],
) -> impl Iterator<Item = Result<Val, String>> + use<'a> {
    let context = Ctx::<JustLut<Val>>::new(&filter.lut, Vars::new(variables.to_vec()));
    filter.id.run((context, value)).map(|result| {
        result.map_err(|exception| match exception.get_err() {
            Ok(error) => format!("jq: {error}"),
            Err(_) => "jq: the filter halted".to_owned(),
        })
    })
}
