//! Says what to do instead of each key of a k3s config file. Performs no I/O.
//!
//! The keys are not accepted as aliases, because few of them would mean exactly the same.

mod table;
#[cfg(test)]
mod tests;

use kube_cluster_programs::role_arguments;

use super::arguments::verbatim_value;
use super::document::ConfigEntry;
use table::KEYS;

/// Returns the advice for an entry whose key only k3s has.
pub(super) fn advice_for_key(entry: &ConfigEntry) -> Option<String> {
    // In k3s, `KEY+` appends to the list from another file.
    let key = &entry.key;
    if let Some(list) = key.strip_suffix('+') {
        return Some(format!("only one file is read, so put all values under {list}"));
    }

    let general_advice = lookup(key)?;
    let value = verbatim_value(&entry.value);
    let is_off = entry.value.is_null() || value.is_empty() || value.eq_ignore_ascii_case("false");

    let advice = match lookup(&format!("{key}={value}")) {
        Some(specific_advice) => specific_advice,
        None if is_off => "remove it",
        None => general_advice,
    };
    Some(advice.replace("{}", &value))
}

/// Returns the message for a refused `--KEY=VALUE` whose value only k3s takes.
pub(super) fn explain_value(argument: &str) -> Option<String> {
    let (key, values) = argument.trim_start_matches('-').split_once('=')?;
    for value in values.split(',') {
        // The value of a `--COMPONENT-arg` is a flag itself, of which only the name is looked up.
        let name = role_arguments::name(value);
        if let Some(advice) = lookup(&format!("{key}={name}")) {
            return Some(format!("{name} in {key}: {advice}"));
        }
    }
    None
}

/// Returns the advice to add to any error of a key that means something else in k3s.
pub(super) fn advice_for_any_value(key: &str) -> Option<&'static str> {
    lookup(&format!("{key}=*"))
}

fn lookup(pattern: &str) -> Option<&'static str> {
    KEYS.iter().find(|row| row.patterns.contains(&pattern)).map(|row| row.advice)
}
