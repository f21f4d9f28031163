//! The types of a row in the flag table, and of a value given for it.

use std::fmt;

use super::error::ValueError;
use super::settings::{EtcdSettings, TlsFlags};
use super::value::FlagValueKind;

/// Parses a flag's value and stores it in the settings `S`.
pub(super) type FlagSetter<S> = fn(&mut S, &str) -> Result<(), ValueError>;

/// A flag with a value that has not been parsed yet.
pub(super) struct RawFlag {
    pub(super) definition: FlagDefinition,
    pub(super) origin: FlagOrigin,
    pub(super) value: String,
}

/// The place where a flag was given, with the name that it has there.
#[derive(Debug)]
pub(crate) enum FlagOrigin {
    CommandLine(String),
    Environment(String),
    ConfigFile(String),
}

impl fmt::Display for FlagOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CommandLine(name) => write!(f, "flag -{name}"),
            Self::Environment(name) | Self::ConfigFile(name) => f.write_str(name),
        }
    }
}

/// The definition of a command-line flag.
#[derive(Debug, Clone, Copy)]
pub(super) struct FlagDefinition {
    pub(super) name: &'static str,
    pub(super) kind: FlagValueKind,
    pub(super) help: &'static str,
    pub(super) action: FlagAction,
}

/// The effect of giving a flag.
#[derive(Debug, Clone, Copy)]
pub(super) enum FlagAction {
    /// Changes a setting.
    Set(FlagSetter<EtcdSettings>),
    /// Changes a client or peer TLS setting.
    SetTls(TlsSide, FlagSetter<TlsFlags>),
    /// The flag has no effect. A warning is logged unless the flag is set to this value, which matches the
    /// server's actual behaviour.
    Ignore(&'static str),
    /// The flag is unsupported, and every value except this one is rejected.
    Reject(&'static str),
}

/// Selects client TLS or peer TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TlsSide {
    Clients,
    Peers,
}

pub(super) const fn sets(
    name: &'static str,
    kind: FlagValueKind,
    help: &'static str,
    set: FlagSetter<EtcdSettings>,
) -> FlagDefinition {
    FlagDefinition { name, kind, help, action: FlagAction::Set(set) }
}

pub(super) const fn ignored(
    name: &'static str,
    kind: FlagValueKind,
    default: &'static str,
    reason: &'static str,
) -> FlagDefinition {
    FlagDefinition { name, kind, help: reason, action: FlagAction::Ignore(default) }
}

pub(super) const fn rejected(
    name: &'static str,
    kind: FlagValueKind,
    allowed: &'static str,
    reason: &'static str,
) -> FlagDefinition {
    FlagDefinition { name, kind, help: reason, action: FlagAction::Reject(allowed) }
}
