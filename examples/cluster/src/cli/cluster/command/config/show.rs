//! The table of `cluster config show`, which has each setting's value and where it comes from.

use std::collections::BTreeMap;

use clap::Arg;
use clap::parser::ValueSource;
use kube_cluster_machine::internal::{EffectiveSetting, SettingSource};
use kube_cluster_programs::table::format_table;

use super::start::StartCommandLine;
use crate::cli::cluster::config_file::{self, COMMAND_LINE_ONLY_FLAGS, REDACTED, SECRET_FLAGS};

/// The maximum width of the VALUE column. Longer values overflow it.
const MAX_VALUE_WIDTH: usize = 44;
const VALUE_HEADING: &str = "VALUE";
const DEFAULT_SOURCE: &str = "default";

struct SettingRow {
    key: String,
    value: String,
    source: String,
}

/// Formats the table. `settings` has the effective values, by the names of their flags.
pub(super) fn settings_table(
    command_line: &StartCommandLine,
    mut settings: BTreeMap<String, EffectiveSetting>,
) -> String {
    let mut rows = Vec::new();
    for arg in command_line.command.get_arguments() {
        let key = config_file::key(arg);
        if !arg.is_hide_set() && !COMMAND_LINE_ONLY_FLAGS.contains(&key) {
            let setting = settings.remove(key);
            rows.push(flag_row(command_line, arg, setting));
        }
    }

    // A joined machine also inherits settings from the cluster for which `cluster join` has no flag.
    for (key, setting) in settings {
        if setting.origin != SettingSource::Configuration {
            rows.push(SettingRow { key, value: setting.value, source: setting.origin.to_string() });
        }
    }

    rows.sort_by(|a, b| a.key.cmp(&b.key));
    format_rows(&rows)
}

fn flag_row(command_line: &StartCommandLine, arg: &Arg, setting: Option<EffectiveSetting>) -> SettingRow {
    let source = describe_source(command_line, arg, setting.as_ref());
    let mut value = match setting {
        Some(setting) => setting.value,
        None => raw_value(command_line, arg),
    };

    if value.is_empty()
        && source.is_none()
        && let Some(default) = documented_default(arg)
    {
        value = format!("({default})");
    }

    let source = source.unwrap_or_else(|| DEFAULT_SOURCE.to_owned());
    SettingRow { key: config_file::key(arg).to_owned(), value, source }
}

/// Describes where a flag's value comes from, or returns `None` if nothing sets it and it has its default.
fn describe_source(
    command_line: &StartCommandLine,
    arg: &Arg,
    setting: Option<&EffectiveSetting>,
) -> Option<String> {
    // The config file's entries are added as arguments, so clap takes them for the command line too.
    let is_given = command_line.matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
    let explicit = match command_line.locations.get(config_file::key(arg)) {
        Some(location) => Some(location.as_str()),
        None if is_given => Some("command line"),
        None => None,
    };
    let inherited = setting.filter(|setting| setting.origin != SettingSource::Configuration);

    match (explicit, inherited) {
        (Some(explicit), Some(setting)) if setting.overrides => {
            Some(format!("{}; overrides {explicit}", setting.origin))
        }
        (Some(explicit), _) => Some(explicit.to_owned()),
        (None, Some(setting)) => Some(setting.origin.to_string()),
        (None, None) => None,
    }
}

/// Returns the values of a flag as they were given, with commas between them.
fn raw_value(command_line: &StartCommandLine, arg: &Arg) -> String {
    let Some(values) = command_line.matches.get_raw(arg.get_id().as_str()) else { return String::new() };
    let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
    values.join(",")
}

/// Extracts the default from a flag's help text, for defaults that are applied after parsing.
fn documented_default(arg: &Arg) -> Option<String> {
    let help = arg.get_help()?.to_string();
    let (_, rest) = help.split_once("[default: ")?;
    let (default, _) = rest.split_once(']')?;
    Some(default.to_owned())
}

fn format_rows(rows: &[SettingRow]) -> String {
    let values: Vec<String> = rows.iter().map(SettingRow::redacted_value).collect();

    // A long value must not widen its column, so the value and the source share one cell, which is padded here.
    let fitting_widths = values.iter().map(String::len).filter(|width| *width <= MAX_VALUE_WIDTH);
    let width = fitting_widths.fold(VALUE_HEADING.len(), usize::max);

    let heading = format!("{VALUE_HEADING:width$}   SOURCE");
    let cells = rows
        .iter()
        .zip(&values)
        .map(|(row, value)| [row.key.clone(), format!("{value:width$}   {}", row.source)]);
    format_table(["KEY", &heading], cells)
}

impl SettingRow {
    fn redacted_value(&self) -> String {
        if self.value.is_empty() {
            "-".to_owned()
        } else if SECRET_FLAGS.contains(&self.key.as_str()) {
            REDACTED.to_owned()
        } else {
            redact_user_info(&self.value)
        }
    }
}

/// Redacts the user name and the password in each URL of a value.
fn redact_user_info(value: &str) -> String {
    let mut segments = value.split("://");
    let mut redacted = segments.next().unwrap_or_default().to_owned();

    // Each further segment starts with the authority of a URL.
    for segment in segments {
        redacted.push_str("://");
        let authority = segment.split('/').next().unwrap_or_default();
        if let Some(at) = authority.rfind('@') {
            redacted.push_str(REDACTED);
            redacted.push_str(&segment[at..]);
        } else {
            redacted.push_str(segment);
        }
    }
    redacted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_show_redacts_secrets_and_url_passwords() {
        let shown = |key: &str, value: &str| {
            SettingRow { key: key.into(), value: value.into(), source: String::new() }.redacted_value()
        };
        assert_eq!(shown("token", "abcdef.0123456789abcdef"), REDACTED);
        assert_eq!(shown("token", ""), "-");
        assert_eq!(
            shown("store", "etcd=https://a:b@c:1,https://d/e@f"),
            "etcd=https://<redacted>@c:1,https://d/e@f"
        );
    }
}
