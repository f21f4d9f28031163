//! Says what to do instead of each key of a k3s config file. Performs no I/O.
//!
//! The keys are not accepted as aliases, because few of them would mean exactly the same.

mod table;
#[cfg(test)]
mod tests;

use super::arguments::flatten_value;
use super::document::ConfigEntry;
use table::KEYS;

/// Returns the error for a key that only k3s has.
pub(super) fn explain_key(entry: &ConfigEntry) -> Option<String> {
    let key = &entry.key;
    if let Some(list) = key.strip_suffix('+') {
        return Some(format!("{key} is a k3s key: only one file is read, so put all values under {list}"));
    }

    let general = lookup(key)?;
    let value = flatten_value(&entry.value, &str::to_owned).join(",");
    let is_off = entry.value.is_null() || value.is_empty() || value.eq_ignore_ascii_case("false");
    let fallback = if is_off { "remove it" } else { general };

    let advice = lookup(&format!("{key}={value}")).unwrap_or(fallback);
    Some(format!("{key} is a k3s key: {}", advice.replace("{}", &value)))
}

/// Returns the error for a refused `--KEY=VALUE` whose value only k3s takes.
pub(super) fn explain_value(argument: &str) -> Option<String> {
    let (key, values) = argument.trim_start_matches('-').split_once('=')?;
    let mut names = values.split(',').map(kube_cluster_programs::role_arguments::name);

    names.find_map(|name| lookup(&format!("{key}={name}")).map(|advice| format!("{name} in {key}: {advice}")))
}

/// Adds advice to the `error` of a key that means something else in k3s.
pub(super) fn with_advice(entry: &ConfigEntry, error: String) -> String {
    match lookup(&format!("{}=*", entry.key)) {
        Some(advice) => format!("{error}; {advice}"),
        None => error,
    }
}

fn lookup(pattern: &str) -> Option<&'static str> {
    let row = KEYS.iter().find(|(patterns, _)| patterns.split(' ').any(|known| known == pattern));
    row.map(|(_, advice)| *advice)
}
