//! A flag value that knows whether it is the flag's default.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Command};

/// The value of a flag whose default, unlike the same value on the command line, yields to a stored setting.
///
/// An `Option` field cannot tell the two apart, because clap fills it with the default that `--help` shows.
#[derive(Clone, Copy, Debug)]
pub struct Defaulted<T>(Option<T>);

impl<T> Defaulted<T> {
    /// Returns the value, unless the flag was omitted.
    pub fn given(self) -> Option<T> {
        self.0
    }
}

/// Turns the parser of a `T` into that of a [`Defaulted<T>`].
#[derive(Clone, Debug)]
pub struct DefaultedParser<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for DefaultedParser<P> {
    type Value = Defaulted<P::Value>;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        text: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        Ok(Defaulted(Some(self.0.parse_ref(command, arg, text)?)))
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        text: &OsStr,
        source: ValueSource,
    ) -> Result<Self::Value, clap::Error> {
        if source == ValueSource::DefaultValue {
            return Ok(Defaulted(None));
        }
        self.parse_ref(command, arg, text)
    }
}
