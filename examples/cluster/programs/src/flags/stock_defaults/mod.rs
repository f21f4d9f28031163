//! `--stock-defaults`, with which an absent flag or config field means what it does to upstream's binary.

#[cfg(test)]
pub(crate) mod fixture;
mod table;

use std::net::{IpAddr, Ipv6Addr};

use clap::builder::{OsStr, Resettable};
use clap::{Arg, Args, Command};
use serde_json::{Value, json};

use table::StockDefault;

/// The flag's ID in clap.
pub(crate) const ID: &str = "stock_defaults";

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct StockDefaults {
    /// Use upstream's defaults for absent flags and config fields. This never loosens the authentication or
    /// authorization of clients.
    #[arg(id = ID, long = "stock-defaults")]
    pub(crate) is_enabled: bool,
}

impl StockDefaults {
    /// Returns the address to listen on for a server at `advertised`. Upstream's 0.0.0.0 covers both IP families.
    pub(crate) fn listen_address(self, given: IpAddr, advertised: &[IpAddr]) -> IpAddr {
        let needs_ipv6 = self.is_enabled && given.is_unspecified() && advertised.iter().any(IpAddr::is_ipv6);
        if needs_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { given }
    }

    /// Sets the fields that `program`'s config document leaves out or empty.
    pub(crate) fn fill(self, program: &str, document: &mut Value) {
        if !self.is_enabled {
            return;
        }

        for (_, default) in table::rows(program) {
            let StockDefault::Field(path, text) = default else { continue };
            let Some(field) = field_mut(document, path) else { continue };
            if field.is_null() || *field == "" {
                // Numbers and booleans in the table are valid JSON. Any other value is a string.
                *field = text.parse().unwrap_or_else(|_| json!(text));
            }
        }
    }
}

/// Returns the field at a dotted path, and creates it if it is absent. Returns `None` if a parent is not an
/// object, which is left for validation to reject.
fn field_mut<'a>(document: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    let mut field = document;
    for name in path.split('.') {
        if !field.is_object() && !field.is_null() {
            return None;
        }
        field = &mut field[name];
    }
    Some(field)
}

/// Adds the table's flag defaults and their help to a command that has `--stock-defaults`.
pub(crate) fn augment(command: Command) -> Command {
    if !command.get_arguments().any(|arg| arg.get_id() == ID) {
        return command;
    }

    let rows = table::rows(command.get_name());
    command.after_help(help(rows)).mut_args(|arg| with_default(arg, rows))
}

fn with_default(arg: Arg, rows: &[table::Row]) -> Arg {
    match rows.iter().find(|(flag, _)| arg.get_long() == Some(flag)) {
        Some((_, StockDefault::Flag(""))) => arg.default_value_if(ID, "true", Resettable::<OsStr>::Reset),
        Some((_, StockDefault::Flag(value))) => arg.default_value_if(ID, "true", *value),
        _ => arg,
    }
}

fn help(rows: &[table::Row]) -> String {
    let mut changed = "Defaults with --stock-defaults:".to_owned();
    let mut kept = "Defaults that still differ from upstream's:".to_owned();
    for (flag, default) in rows {
        match default {
            StockDefault::Flag("") => changed += &format!("\n  --{flag}: none"),
            StockDefault::Flag(text) | StockDefault::Computed(text) => {
                changed += &format!("\n  --{flag}: {text}")
            }
            StockDefault::Field(path, text) if flag.is_empty() => changed += &format!("\n  {path}: {text}"),
            StockDefault::Field(path, text) => changed += &format!("\n  --{flag}, {path}: {text}"),
            StockDefault::Differs(reason) => kept += &format!("\n  --{flag}: {reason}"),
        }
    }
    format!("{changed}\n\n{kept}")
}
