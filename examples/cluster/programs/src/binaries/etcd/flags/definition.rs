//! The types of a row in the flag table.

use super::settings::{EtcdSettings, TlsFlags};
use super::value::FlagValueKind;

pub(super) type FlagSetter<S> = fn(&mut S, &str) -> Result<(), String>;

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
