//! Parses node names.

use kube_api_values::names::dns1123_subdomain;
use serde_json::Value;

/// Validates a node name and returns it in lowercase. The error is the validation message.
pub fn parse(text: &str) -> Result<String, String> {
    let name = text.to_lowercase();
    if let Some(problem) = dns1123_subdomain(&name).into_iter().next() {
        return Err(problem);
    }
    Ok(name)
}

/// Returns the name that earlier releases derived from an unquoted name in the config file, if YAML parses it
/// as a number.
pub(crate) fn as_number(requested: &str) -> Option<String> {
    match serde_saphyr::from_str::<Value>(requested) {
        Ok(Value::Number(number)) => Some(number.to_string()),
        _ => None,
    }
}
