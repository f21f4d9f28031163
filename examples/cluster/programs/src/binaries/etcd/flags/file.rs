//! Parses etcd's YAML configuration file.

use serde_json::Value;

use super::definition::{FlagDefinition, TlsSide};
use super::table;
use super::tls_table;
use super::value::FlagValueKind;

/// The sections of the file that hold TLS settings.
const SECTIONS: [(&str, TlsSide); 2] =
    [("client-transport-security", TlsSide::Clients), ("peer-transport-security", TlsSide::Peers)];

type ConfigFileFlagValues = Vec<(FlagDefinition, String, String)>;

/// Reads the file's values, each with its flag. Unlike etcd, reports unrecognized keys in `notes`.
pub(super) fn read_values(path: &str, notes: &mut Vec<String>) -> Result<ConfigFileFlagValues, String> {
    let text = kube_shared_base::text::read(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => format!("open {path}: no such file or directory"),
        _ => format!("open {path}: {error}"),
    })?;
    parse(&text, notes).map_err(|error| format!("{path}: {error}"))
}

pub(super) fn parse(text: &str, notes: &mut Vec<String>) -> Result<ConfigFileFlagValues, String> {
    let document: Option<serde_json::Map<String, Value>> =
        kube_api_values::yaml::from_str(text).map_err(|error| error.to_string())?;
    let mut values = ConfigFileFlagValues::new();
    for (key, value) in document.unwrap_or_default() {
        match SECTIONS.iter().find(|(section, _)| *section == key) {
            Some((_, side)) => section(&key, *side, value, &mut values, notes)?,
            None => add(table::find(&key), &key, &value, &mut values, notes)?,
        }
    }
    Ok(values)
}

fn section(
    name: &str,
    side: TlsSide,
    value: Value,
    values: &mut ConfigFileFlagValues,
    notes: &mut Vec<String>,
) -> Result<(), String> {
    let Value::Object(section) = value else { return Err(format!("{name}: expected a section")) };
    for (key, value) in section {
        add(tls_table::find(side, &key), &format!("{name}.{key}"), &value, values, notes)?;
    }
    Ok(())
}

fn add(
    flag: Option<FlagDefinition>,
    key: &str,
    value: &Value,
    values: &mut ConfigFileFlagValues,
    notes: &mut Vec<String>,
) -> Result<(), String> {
    match flag {
        None => notes.push(format!("unrecognized key {key}")),
        Some(_) if value.is_null() => {}
        Some(flag) => {
            let value =
                to_flag_value(value, flag.kind).ok_or_else(|| format!("{key}: expected one value"))?;
            values.push((flag, key.to_owned(), value));
        }
    }
    Ok(())
}

/// Converts a YAML value to flag syntax. A bare number for a duration is in nanoseconds, as in Go's YAML parser.
fn to_flag_value(value: &Value, kind: FlagValueKind) -> Option<String> {
    match value {
        Value::Number(number) if kind == FlagValueKind::Duration => Some(format!("{number}ns")),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(on) => Some(on.to_string()),
        Value::String(text) => Some(text.clone()),
        Value::Array(all) => {
            let all: Option<Vec<_>> = all.iter().map(|one| to_flag_value(one, kind)).collect();
            all.map(|all| all.join(","))
        }
        Value::Null | Value::Object(_) => None,
    }
}
