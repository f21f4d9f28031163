//! A component's flags, without their secrets.

use std::collections::BTreeMap;

/// The replacement of a secret, as upstream.
const CLASSIFIED: &str = "CLASSIFIED";
/// The last words of the names of flags whose value is a secret itself, and not the path of a file with one.
const SECRET_WORDS: [&str; 6] = ["credentials", "header", "key-data", "password", "secret", "token"];

/// Flag values by name. Secrets are removed on the way in, so they cannot be shown or logged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flags(pub(super) BTreeMap<String, String>);

impl Flags {
    /// Returns the gates that `--feature-gates` turns off.
    pub(super) fn disabled_gates(&self) -> impl Iterator<Item = &str> {
        let list = self.0.get("feature-gates").map_or("", String::as_str);
        // Go's spellings of false are `0`, `f`, `F`, `false`, `False` and `FALSE`.
        list.split(',')
            .filter_map(|setting| setting.split_once('='))
            .filter(|(_, value)| value.starts_with(['f', 'F', '0']))
            .map(|(gate, _)| gate)
    }

    /// Adds a gate that a configuration file turns off to `--feature-gates`.
    pub fn disable_gate(&mut self, gate: &str) {
        if self.disabled_gates().any(|disabled| disabled == gate) {
            return;
        }

        let list = self.0.entry("feature-gates".to_owned()).or_default();
        if !list.is_empty() {
            list.push(',');
        }
        list.push_str(gate);
        list.push_str("=false");
    }

    /// Whether the component serves native histograms, and so its metrics as protobuf.
    pub fn has_native_histograms(&self) -> bool {
        !self.disabled_gates().any(|gate| gate == "NativeHistograms")
    }
}

impl FromIterator<(String, String)> for Flags {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(flags: I) -> Self {
        let redacted = flags.into_iter().map(|(name, value)| {
            let is_secret = !value.is_empty() && SECRET_WORDS.iter().any(|word| name.ends_with(word));
            let value = if is_secret { CLASSIFIED.to_owned() } else { redact_urls(&value) };
            (name, value)
        });
        Self(redacted.collect())
    }
}

/// Hides the user information and the query of URLs. A password may contain any separator, so everything between the
/// first scheme and the last `@` goes, even if that is more than one URL of a list.
fn redact_urls(value: &str) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value.to_owned() };
    let query_start = rest.find('?').unwrap_or(rest.len());
    let query = if query_start < rest.len() { format!("?{CLASSIFIED}") } else { String::new() };

    // An abstract socket, as in `unix:///@name`, has no user information.
    let user_info_end = if rest.starts_with('/') { None } else { rest.rfind('@') };
    match user_info_end {
        // Either the password has a `?` or the query has an `@`, so no part is safe to show.
        Some(at) if at > query_start => format!("{scheme}://{CLASSIFIED}"),
        Some(at) => format!("{scheme}://{CLASSIFIED}{}{query}", &rest[at..query_start]),
        None => format!("{scheme}://{}{query}", &rest[..query_start]),
    }
}
