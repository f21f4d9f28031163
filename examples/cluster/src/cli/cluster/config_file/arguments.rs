//! The arguments that an entry of the file stands for. Pure.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use kube_api_compat::yaml;
use kube_cluster_programs::stock_flags::cause;

use super::document::{Entry, Value};
use super::{REDACTED, SECRETS};
use crate::cli::cluster::flags::paths::takes;

/// The arguments, after `command` has accepted them.
pub(super) fn checked(command: &Command, arg: &Arg, entry: &Entry) -> Result<Vec<String>, String> {
    let words = arguments(arg, entry).map_err(|why| format!("{}: {why}", entry.key))?;
    let error = command.clone().no_binary_name(true).try_get_matches_from(&words).err();
    let Some(error) = error.filter(|error| error.kind() != ErrorKind::MissingRequiredArgument) else {
        return Ok(words);
    };
    Err(match SECRETS.contains(&entry.key.as_str()) {
        true => {
            cause(&error).replace(&format!("'{}'", items(&entry.value, &str::to_owned).join(",")), REDACTED)
        }
        false => cause(&error),
    })
}

fn arguments(arg: &Arg, Entry { key, value, .. }: &Entry) -> Result<Vec<String>, &'static str> {
    let (items, flag) = (items(value, &|text| plain(arg, text)), |item: String| format!("--{key}={item}"));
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

/// A list has an item for each element, and a map a `key=value` for each entry.
fn items(value: &Value, plain: &dyn Fn(&str) -> String) -> Vec<String> {
    match value {
        Value::Plain(text) if text.is_empty() => Vec::new(),
        Value::Plain(text) => vec![plain(text)],
        Value::Quoted(text) => vec![text.clone()],
        Value::List(list) => list.iter().flat_map(|item| items(item, plain)).collect(),
        Value::Map(entries) => entries
            .iter()
            .map(|entry| format!("{}={}", entry.key, items(&entry.value, plain).join(",")))
            .collect(),
    }
}

/// An unquoted value as typed, but for YAML's other spellings of what the flag expects: `yes` for a boolean, `1_000` for an integer.
fn plain(arg: &Arg, text: &str) -> String {
    let is_integer = [takes::<u8>, takes::<u16>, takes::<u32>, takes::<u64>, takes::<usize>]
        .iter()
        .any(|takes| takes(arg));
    let is_role_argument = arg.get_long().is_some_and(|name| name.ends_with("-arg"));
    let is_boolean_word = ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word));
    let respelled = if takes::<bool>(arg) || (is_role_argument && is_boolean_word) {
        yaml::from_str::<bool>(text).ok().map(|value| value.to_string())
    } else if is_integer && text.parse::<u64>().is_err() {
        yaml::from_str::<u64>(text).ok().map(|value| value.to_string())
    } else {
        None
    };
    respelled.unwrap_or_else(|| text.to_owned())
}
