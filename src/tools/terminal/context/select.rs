//! Chooses the context that a command uses, and checks it against flags and environment variables.
//! A context is a cluster's address and login, saved under a name. The current one is the default.
//! A *variable* is an environment variable, and a `Sourced` value remembers whether it came from
//! one.

use super::store::{self, Store};
use crate::command_config::{UnmergedSettings, bootstrap_of, registry_of};
use crate::failure::{Failure, warn};
use crate::output::printable;
use crate::sourced::{Sourced, WithSource};
use clap::builder::StringValueParser;
use purlin_client_core::{Address, Security};

/// The flag of every command that talks to a cluster.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ContextFlag {
    /// Use this saved context instead of the current one
    #[arg(long, env = "PURLIN_CONTEXT", value_name = "NAME", value_parser = WithSource(StringValueParser::new()),
          help_heading = "Connection")]
    context: Option<Sourced<String>>,
}

/// How a command's cluster was chosen.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    /// The context that the settings build on.
    pub(crate) context: Option<String>,
    /// Whether the user named the context, as opposed to using the current one.
    pub(crate) is_requested: bool,
    /// Warnings about what environment variables override. A destructive command prints them.
    pub(crate) overrides: Vec<String>,
}

impl ContextFlag {
    /// The context's name, if it was given on the command line and not by a variable.
    pub(crate) fn typed(&self) -> Option<&String> {
        self.context.as_ref()?.typed()
    }

    /// Chooses the context, and adds its settings to `unmerged` with the lowest precedence.
    /// `bootstrap` comes from `--bootstrap` or its variable.
    pub(crate) fn apply(
        &self,
        bootstrap: Option<&Sourced<String>>,
        unmerged: &mut UnmergedSettings,
    ) -> Result<Selection, Failure> {
        let named = bootstrap.cloned().or(unmerged.bootstrap());
        let mut selection = Selection::default();
        let mut overrides =
            |source: &Sourced<String>, what: String| {
                selection.overrides.extend(source.variable.iter().map(|name| {
                    format!("{name} overrides {what} with {}", printable(&source.value))
                }));
            };
        if let Some((source, configured)) = bootstrap.zip(unmerged.bootstrap())
            && configured.variable.is_none()
            && !overlap(&configured.value, &source.value)
        {
            overrides(source, "the address in the client settings".to_owned());
        }
        let chosen = match (&self.context, &named) {
            (Some(name), _) if name.value.is_empty() => None,
            (Some(name), _) => {
                if let Some((other, _)) =
                    current().ok().flatten().filter(|(other, _)| *other != name.value)
                {
                    overrides(name, format!("the current context {other}"));
                }
                selection.is_requested = true;
                Some(requested(&name.value, named.as_ref(), unmerged)?)
            }
            (None, None) => current()?,
            // The command gives an address, so the current context is used only if it has that
            // address. Another cluster must not get its login. An unreadable context is ignored.
            (None, Some(named)) => match current().ok().flatten() {
                Some((name, saved)) if !has_addresses(&saved, &named.value) => {
                    overrides(named, format!("the current context {name}"));
                    None
                }
                current_context => current_context,
            },
        };
        if let Some((name, settings)) = chosen {
            if let Some((variable, _)) = unmerged.file_from_variable() {
                selection
                    .overrides
                    .push(format!("{variable} overrides settings of context {name}"));
            }
            unmerged.inherit(settings);
            let login = unmerged.login_variables().into_iter().filter(|(_, replaces)| *replaces);
            selection.overrides.extend(
                login.map(|(variable, _)| {
                    format!("{variable} overrides the login of context {name}")
                }),
            );
            selection.context = Some(name);
        }
        Ok(selection)
    }
}

/// A context's name and its client settings.
type Context = (String, Vec<(String, String)>);

/// The error for an environment variable that contradicts the context that the user named. `what`
/// describes the variable's value, such as "a login".
pub(crate) fn conflict(variable: &str, what: &str, context: &str) -> Failure {
    Failure::Usage(format!(
        "{variable} names {}, which is not that of context {context}; unset {variable}",
        printable(what)
    ))
}

/// Loads the context that the user named, and fails if an environment variable contradicts it.
/// `named` is the bootstrap list that a flag, a variable or the client settings give.
fn requested(
    name: &str,
    named: Option<&Sourced<String>>,
    unmerged: &UnmergedSettings,
) -> Result<Context, Failure> {
    let name = store::name(name).map_err(|why| Failure::Usage(format!("--context: {why}")))?;
    let settings = Store::require()?.read(&name)?;
    let in_file = unmerged
        .file_from_variable()
        .and_then(|(variable, file)| Some((variable, bootstrap_of(file)?)));
    for (variable, list) in named
        .and_then(|named| Some((named.variable.as_deref()?, named.value.as_str())))
        .into_iter()
        .chain(in_file)
    {
        if !has_addresses(&settings, list) {
            return Err(conflict(variable, &format!("the address {list}"), &name));
        }
    }
    if let Some((variable, file)) = unmerged.file_from_variable()
        && registry_of(file).is_some_and(|urls| registry_of(&settings) != Some(urls))
    {
        return Err(conflict(variable, "a schema registry", &name));
    }
    // A settings file that a variable names may bring a different login only if it has an address,
    // because nothing else shows that it is meant for this cluster.
    if let Some((variable, file)) = unmerged.file_from_variable()
        && in_file.is_none()
        && file.iter().any(|entry| Security::is_key(&entry.0) && !settings.contains(entry))
    {
        return Err(conflict(variable, "a login", &name));
    }
    if let Some(named) =
        named.map(|named| &named.value).filter(|named| !has_addresses(&settings, named))
    {
        warn(&format!("connecting to {named}, which overrides the address of context {name}"));
    }
    Ok((name, settings))
}

/// Loads the user's current context, if there is one.
fn current() -> Result<Option<Context>, Failure> {
    let Some(store) = Store::of_user() else { return Ok(None) };
    store.current()?.map(|name| store.read(&name).map(|settings| (name, settings))).transpose()
}

/// Whether two lists share an address.
pub(super) fn overlap(first: &str, second: &str) -> bool {
    let [first, second] = [first, second].map(|list| Address::parse_list(list).unwrap_or_default());
    first.iter().any(|address| second.contains(address))
}

/// Whether every address in `list` is among the bootstrap addresses of `settings`.
fn has_addresses(settings: &[(String, String)], list: &str) -> bool {
    let configured =
        bootstrap_of(settings).and_then(|configured| Address::parse_list(configured).ok());
    let both = configured.zip(Address::parse_list(list).ok());
    both.is_some_and(|(configured, named)| named.iter().all(|address| configured.contains(address)))
}
