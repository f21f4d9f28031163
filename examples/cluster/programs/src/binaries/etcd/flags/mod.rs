//! Parses etcd's flags, environment variables and configuration file into settings.

mod definition;
mod error;
mod file;
mod read;
mod setters;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod tls_table;
mod tokens;
mod value;

pub(crate) use self::error::FlagError;
pub(crate) use self::read::{ParsedSettings, read, usage};
pub(crate) use self::settings::{EtcdSettings, StorageEngineKind};
pub(crate) use self::tokens::JwtFlags;
pub(crate) use self::value::{BindAddress, address};

/// The action that the etcd command line requests.
#[derive(Debug, PartialEq)]
pub(crate) enum EtcdCliAction {
    /// Runs the server with these settings.
    Serve(Box<ParsedSettings>),
    /// Prints the usage.
    Help,
    /// Prints the version.
    Version,
}
