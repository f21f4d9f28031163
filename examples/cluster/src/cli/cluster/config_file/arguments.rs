//! Converts a config file entry to command-line arguments. Performs no I/O.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use kube_api_values::yaml;
use kube_cluster_programs::defaulted::Defaulted;
use kube_cluster_programs::stock_flags::cause;

use super::document::{ConfigEntry, YamlValue};
use super::{REDACTED, SECRET_FLAGS, k3s};
use crate::cli::cluster::flags::paths::has_value_type;

/// Converts `entry` to command-line arguments, and validates them against `command`.
pub(super) fn validated_arguments(
    command: &Command,
    arg: &Arg,
    entry: &ConfigEntry,
) -> Result<Vec<String>, String> {
    let args = entry_arguments(arg, entry).map_err(|reason| format!("{}: {reason}", entry.key))?;

    // clap stops at the first error, so each value of a repeatable flag is parsed alone.
    let chunk_size = if matches!(arg.get_action(), ArgAction::Append) { 1 } else { usize::MAX };
    let causes = Vec::from_iter(args.chunks(chunk_size).filter_map(|args| parse_error(command, args)));
    if causes.is_empty() {
        return Ok(args);
    }

    let mut error = causes.join("; ");
    if SECRET_FLAGS.contains(&entry.key.as_str()) {
        error =
            error.replace(&format!("'{}'", flatten_value(&entry.value, &str::to_owned).join(",")), REDACTED);
    }
    Err(k3s::with_advice(entry, error))
}

fn parse_error(command: &Command, args: &[String]) -> Option<String> {
    let error = command.clone().no_binary_name(true).try_get_matches_from(args).err()?;
    let advice = args.iter().find_map(|argument| k3s::explain_value(argument));
    (error.kind() != ErrorKind::MissingRequiredArgument).then(|| advice.unwrap_or_else(|| cause(&error)))
}

fn entry_arguments(
    arg: &Arg,
    ConfigEntry { key, value, .. }: &ConfigEntry,
) -> Result<Vec<String>, &'static str> {
    let items = flatten_value(value, &|text| normalize_scalar(arg, text));
    let flag = |item: String| format!("--{key}={item}");
    Ok(match arg.get_action() {
        _ if value.is_null() || items.is_empty() => Vec::new(),
        _ if arg.is_positional() => items,
        ArgAction::SetTrue => match items.join(",").as_str() {
            "true" => vec![format!("--{key}")],
            "false" => Vec::new(),
            _ => return Err("expected true or false"),
        },
        ArgAction::Append => items.into_iter().map(flag).collect(),
        _ => vec![flag(items.join(","))],
    })
}

/// Flattens a YAML value to flag values: one per list element, and one `key=value` per map entry.
pub(super) fn flatten_value(value: &YamlValue, normalize: &dyn Fn(&str) -> String) -> Vec<String> {
    match value {
        YamlValue::Plain(text) if text.is_empty() => Vec::new(),
        YamlValue::Plain(text) => vec![normalize(text)],
        YamlValue::Quoted(text) => vec![text.clone()],
        YamlValue::List(list) => list.iter().flat_map(|item| flatten_value(item, normalize)).collect(),
        YamlValue::Map(entries) => entries
            .iter()
            .map(|entry| format!("{}={}", entry.key, flatten_value(&entry.value, normalize).join(",")))
            .collect(),
    }
}

/// Returns an unquoted scalar verbatim, except that it normalizes YAML's alternative spellings for the flag's
/// type: `yes` for a boolean, `1_000` for an integer.
fn normalize_scalar(arg: &Arg, text: &str) -> String {
    let is_integer = [
        has_value_type::<u8>,
        has_value_type::<u16>,
        has_value_type::<Defaulted<u8>>,
        has_value_type::<Defaulted<u16>>,
        has_value_type::<u32>,
        has_value_type::<u64>,
        has_value_type::<usize>,
    ]
    .iter()
    .any(|takes| takes(arg));
    let is_component_arg = arg.get_long().is_some_and(|name| name.ends_with("-arg"));
    let is_boolean_word = ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word));
    let normalized = if has_value_type::<bool>(arg) || (is_component_arg && is_boolean_word) {
        yaml::from_str::<bool>(text).ok().map(|value| value.to_string())
    } else if is_integer && text.parse::<u64>().is_err() {
        yaml::from_str::<u64>(text).ok().map(|value| value.to_string())
    } else {
        None
    };
    normalized.unwrap_or_else(|| text.to_owned())
}
