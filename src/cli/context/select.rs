//! Which context a command uses, and what it takes from it.

use super::store::{self, Store};
use crate::cli::command_config::{Given, bootstrap_of};
use crate::cli::failure::{Failure, warn};
use crate::client::Address;

/// The flag of every command that talks to a cluster.
#[derive(Debug, Clone, clap::Args)]
pub(in crate::cli) struct ContextFlag {
    /// Use this saved context instead of the current one
    #[arg(long, env = "PURLIN_CONTEXT", value_name = "NAME")]
    context: Option<String>,
}

impl ContextFlag {
    /// Puts the chosen context's settings under the given ones, and returns its name. `bootstrap`
    /// comes from `--bootstrap` or its variable.
    pub(in crate::cli) fn apply(
        &self,
        bootstrap: Option<&str>,
        given: &mut Given,
    ) -> Result<Option<String>, Failure> {
        let named = bootstrap.or(given.bootstrap());
        let chosen = match self.context.as_deref() {
            Some("") => None,
            Some(name) => Some(requested(name, named)?),
            None => current(named)?,
        };
        Ok(chosen.map(|(name, settings)| {
            given.inherit(settings);
            name
        }))
    }
}

type Context = (String, Vec<(String, String)>);

fn requested(name: &str, named: Option<&str>) -> Result<Context, Failure> {
    let name = store::name(name).map_err(|why| Failure::Usage(format!("--context: {why}")))?;
    let settings = Store::require()?.read(&name)?;
    if let Some(named) = named.filter(|named| !has_addresses(&settings, named)) {
        warn(&format!("connecting to {named}, which overrides the address of context {name}"));
    }
    Ok((name, settings))
}

/// A command that names another cluster must neither send it this one's login, nor fail because of
/// a context that it does not use.
fn current(named: Option<&str>) -> Result<Option<Context>, Failure> {
    let Some(store) = Store::of_user() else { return Ok(None) };
    let found = store.current().and_then(|name| {
        name.map(|name| store.read(&name).map(|settings| (name, settings))).transpose()
    });
    match named {
        Some(named) => Ok(found.ok().flatten().filter(|(_, own)| has_addresses(own, named))),
        None => found,
    }
}

fn has_addresses(settings: &[(String, String)], list: &str) -> bool {
    let own = bootstrap_of(settings).and_then(|own| Address::parse_list(own).ok());
    let both = own.zip(Address::parse_list(list).ok());
    both.is_some_and(|(own, named)| named.iter().all(|address| own.contains(address)))
}
