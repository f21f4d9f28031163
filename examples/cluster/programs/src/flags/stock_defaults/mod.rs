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

        for row in table::rows(program) {
            let StockDefault::Field { path, value, .. } = row else { continue };
            let Some(field) = field_mut(document, path) else { continue };
            if field.is_null() || *field == "" {
                // Numbers and booleans in the table are valid JSON. Any other value is a string.
                *field = value.parse().unwrap_or_else(|_| json!(value));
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

fn with_default(arg: Arg, rows: &[StockDefault]) -> Arg {
    let Some(flag) = arg.get_long() else { return arg };
    let row = rows.iter().find(|row| row.flag() == Some(flag));

    match row {
        Some(StockDefault::Unset { .. }) => arg.default_value_if(ID, "true", Resettable::<OsStr>::Reset),
        Some(StockDefault::Flag { value, .. }) => arg.default_value_if(ID, "true", *value),
        _ => arg,
    }
}

fn help(rows: &[StockDefault]) -> String {
    let mut changed = "Defaults with --stock-defaults:".to_owned();
    let mut kept = "Defaults that still differ from upstream's:".to_owned();

    for row in rows {
        let section = if matches!(row, StockDefault::Differs { .. }) { &mut kept } else { &mut changed };
        section.push_str("\n  ");
        section.push_str(&help_line(row));
    }
    format!("{changed}\n\n{kept}")
}

fn help_line(row: &StockDefault) -> String {
    match row {
        StockDefault::Flag { flag, value } => format!("--{flag}: {value}"),
        StockDefault::Unset { flag } => format!("--{flag}: none"),
        StockDefault::Field { flag: Some(flag), path, value } => format!("--{flag}, {path}: {value}"),
        StockDefault::Field { flag: None, path, value } => format!("{path}: {value}"),
        StockDefault::Computed { flag, help } | StockDefault::Differs { flag, help } => {
            format!("--{flag}: {help}")
        }
    }
}
