//! Parses node names.

/// Validates a node name and returns it in lowercase.
pub fn parse(text: &str) -> Result<String, String> {
    let name = text.to_lowercase();
    kube_api_values::names::dns1123_subdomain(&name).into_iter().next().map_or(Ok(name), Err)
}

/// Returns the name that earlier releases derived from an unquoted name in the config file, if YAML parses it
/// as a number.
pub(crate) fn as_number(requested: &str) -> Option<String> {
    let value = serde_saphyr::from_str::<serde_json::Value>(requested).ok()?;
    value.is_number().then(|| value.to_string())
}
