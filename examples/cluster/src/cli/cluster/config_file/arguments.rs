//! Converts a config file entry to command-line arguments. Performs no I/O.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use kube_api_values::yaml;
use kube_cluster_programs::defaulted::Defaulted;
use kube_cluster_programs::stock_flags;

use super::document::{ConfigEntry, YamlValue};
use super::error::EntryError;
use super::{REDACTED, SECRET_FLAGS, k3s};
use crate::cli::cluster::flags::paths::has_value_type;

/// Converts `entry` to command-line arguments, and validates them against `command`.
///
/// They are validated here, and not with the rest of the command line, so that an error can name its line.
pub(super) fn validated_arguments(
    command: &Command,
    arg: &Arg,
    entry: &ConfigEntry,
) -> Result<Vec<String>, EntryError> {
    let args = entry_arguments(arg, entry)?;

    // clap stops at the first error, so each value of a repeatable flag is parsed alone.
    let chunk_size = if matches!(arg.get_action(), ArgAction::Append) { 1 } else { usize::MAX };
    let causes: Vec<String> =
        args.chunks(chunk_size).filter_map(|args| parse_failure(command, args)).collect();
    if causes.is_empty() {
        return Ok(args);
    }

    // clap quotes the value that it rejects.
    let mut message = causes.join("; ");
    if SECRET_FLAGS.contains(&entry.key.as_str()) {
        message = message.replace(&format!("'{}'", verbatim_value(&entry.value)), REDACTED);
    }
    Err(EntryError::InvalidValue { message, k3s_advice: k3s::advice_for_any_value(&entry.key) })
}

/// Returns a value as it is written, with commas between its items.
pub(super) fn verbatim_value(value: &YamlValue) -> String {
    flatten_value(value, &str::to_owned).join(",")
}

/// Parses `args` alone, and returns the message for the user if that fails.
fn parse_failure(command: &Command, args: &[String]) -> Option<String> {
    let Err(error) = command.clone().no_binary_name(true).try_get_matches_from(args) else { return None };

    // A flag that this one requires may come from another entry, or from the command line.
    if error.kind() == ErrorKind::MissingRequiredArgument {
        return None;
    }

    let k3s_message = args.iter().find_map(|argument| k3s::explain_value(argument));
    Some(k3s_message.unwrap_or_else(|| stock_flags::cause(&error)))
}

fn entry_arguments(arg: &Arg, entry: &ConfigEntry) -> Result<Vec<String>, EntryError> {
    let items = flatten_value(&entry.value, &|text| normalize_scalar(arg, text));
    if entry.value.is_null() || items.is_empty() {
        return Ok(Vec::new());
    }
    if arg.is_positional() {
        return Ok(items);
    }

    let key = &entry.key;
    match arg.get_action() {
        ArgAction::SetTrue => match items.join(",").as_str() {
            "true" => Ok(vec![format!("--{key}")]),
            "false" => Ok(Vec::new()),
            _ => Err(EntryError::NotBoolean { key: key.clone() }),
        },
        ArgAction::Append => Ok(items.iter().map(|item| format!("--{key}={item}")).collect()),
        _ => Ok(vec![format!("--{key}={}", items.join(","))]),
    }
}

/// Flattens a YAML value to flag values: one per list element, and one `key=value` per map entry. Each unquoted
/// scalar passes through `normalize`.
fn flatten_value(value: &YamlValue, normalize: &dyn Fn(&str) -> String) -> Vec<String> {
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
    // The type of a component's flag is not known here, so only `true` and `false` count as booleans, in any case.
    let is_component_arg = arg.get_long().is_some_and(|name| name.ends_with("-arg"));
    let is_boolean_word = text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false");
    let is_boolean = has_value_type::<bool>(arg) || (is_component_arg && is_boolean_word);
    if is_boolean && let Ok(value) = yaml::from_str::<bool>(text) {
        return value.to_string();
    }

    // A number that the flag accepts as it is stays decimal, although YAML would read `0443` as octal.
    if takes_integer(arg)
        && text.parse::<u64>().is_err()
        && let Ok(value) = yaml::from_str::<u64>(text)
    {
        return value.to_string();
    }
    text.to_owned()
}

fn takes_integer(arg: &Arg) -> bool {
    has_value_type::<u8>(arg)
        || has_value_type::<u16>(arg)
        || has_value_type::<u32>(arg)
        || has_value_type::<u64>(arg)
        || has_value_type::<usize>(arg)
        || has_value_type::<Defaulted<u8>>(arg)
        || has_value_type::<Defaulted<u16>>(arg)
}
