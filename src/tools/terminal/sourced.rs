//! Records whether a flag's value was typed or came from an environment variable, which may be left
//! over from work on another cluster.

use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Command, Error};
use std::ffi::OsStr;

/// A flag's value, and where it came from.
#[derive(Debug, Clone)]
pub(super) struct Sourced<T> {
    pub(super) value: T,
    /// The variable's name, unless the value was on the command line.
    pub(super) variable: Option<String>,
}

impl<T> Sourced<T> {
    /// The value, if it was on the command line.
    pub(super) fn typed(&self) -> Option<&T> {
        self.variable.is_none().then_some(&self.value)
    }
}

/// Adds the source to the values of another parser.
#[derive(Clone)]
pub(super) struct WithSource<P>(pub(super) P);

impl<P: TypedValueParser> TypedValueParser for WithSource<P> {
    type Value = Sourced<P::Value>;

    fn parse_ref(
        &self,
        command: &Command,
        flag: Option<&Arg>,
        text: &OsStr,
    ) -> Result<Self::Value, Error> {
        Ok(Sourced { value: self.0.parse_ref(command, flag, text)?, variable: None })
    }

    fn parse_ref_(
        &self,
        command: &Command,
        flag: Option<&Arg>,
        text: &OsStr,
        source: ValueSource,
    ) -> Result<Self::Value, Error> {
        let variable = flag.and_then(Arg::get_env).filter(|_| source == ValueSource::EnvVariable);
        Ok(Sourced {
            variable: variable.map(|name| name.display().to_string()),
            ..self.parse_ref(command, flag, text)?
        })
    }
}
