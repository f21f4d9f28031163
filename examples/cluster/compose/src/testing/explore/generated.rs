//! Replaces generated names, UIDs, addresses and timestamps with placeholders.

use std::collections::BTreeMap;

use serde_json::Value;

/// The length of the random suffix that the API server appends to `generateName`.
const SUFFIX_LENGTH: usize = 5;
/// The API server truncates `generateName` to this length.
const MAX_PREFIX_LENGTH: usize = 58;
/// The fields in which the cluster reports an address that it allocated.
const ADDRESS_FIELDS: [&str; 3] = ["/status/podIP", "/status/hostIP", "/spec/clusterIP"];
/// Patterns and their placeholders. `#` is a hexadecimal digit, and `?` is a letter or digit.
const PATTERNS: [(&str, &str); 3] = [
    ("########-####-####-####-############", UID),
    ("####-##-##T##:##:##", TIME),
    ("kube-api-access-?????", "kube-api-access-*"),
];
const UID: &str = "<uid>";
const TIME: &str = "<time>";

/// The values that the cluster generated during a run, with their placeholders. They are replaced wherever
/// they occur, because operators copy them into names, labels and statuses.
#[derive(Clone, Debug, Default)]
pub(super) struct GeneratedValues {
    placeholders: BTreeMap<String, String>,
    keeps_uuids: bool,
}

impl GeneratedValues {
    pub(super) fn insert(&mut self, value: &str, placeholder: String) {
        self.placeholders.insert(value.to_owned(), placeholder);
    }

    /// Returns a copy that does not replace UUIDs, which operators also use as passwords and IDs.
    pub(super) fn keeping_uuids(&self) -> Self {
        Self { keeps_uuids: true, ..self.clone() }
    }

    /// Records an object's generated name and addresses.
    pub(super) fn learn(&mut self, object: &Value) {
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let name = text("/metadata/name");
        let length = text("/metadata/generateName").len().min(MAX_PREFIX_LENGTH);
        // The pods of a StatefulSet have a `generateName` too, but their names end in an ordinal.
        if length > 0
            && name.len() == length + SUFFIX_LENGTH
            && let Some(prefix) = name.get(..length)
        {
            self.insert(name, self.replace(prefix) + "*");
        }

        for address in ADDRESS_FIELDS.map(text) {
            if address.parse::<std::net::IpAddr>().is_ok() {
                self.insert(address, "<ip>".to_owned());
            }
        }
    }

    /// Replaces the generated values in `text` that start and end at word boundaries.
    pub(super) fn replace(&self, text: &str) -> String {
        let mut replaced = String::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (length, placeholder) = self.match_prefix(rest).unwrap_or_else(|| {
                let word = rest.split_inclusive(|c: char| !c.is_alphanumeric()).next().unwrap_or(rest);
                (word.len(), word)
            });
            replaced.push_str(placeholder);
            rest = &rest[length..];
        }
        replaced
    }

    /// Returns the length and the placeholder of the longest generated value at the start of `text`.
    fn match_prefix(&self, text: &str) -> Option<(usize, &str)> {
        // A value sorts after its prefixes, so the first match in reverse order is the longest.
        let learned = self.placeholders.iter().rfind(|(value, _)| starts_with_word(text, value));
        if let Some((value, placeholder)) = learned {
            return Some((value.len(), placeholder));
        }

        let (pattern, placeholder) = PATTERNS.into_iter().find(|(pattern, placeholder)| {
            starts_with_pattern(text, pattern) && !(self.keeps_uuids && *placeholder == UID)
        })?;

        let mut length = pattern.len();
        if placeholder == TIME {
            // A timestamp continues with fractional seconds and an offset.
            let rest = text.bytes().skip(length);
            length += rest.take_while(|byte| b"0123456789.:+-Z".contains(byte)).count();
        }
        Some((length, placeholder))
    }
}

/// Whether `text` starts with `word`, and no letter or digit follows it.
fn starts_with_word(text: &str, word: &str) -> bool {
    !word.is_empty() && text.strip_prefix(word).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
}

fn starts_with_pattern(text: &str, pattern: &str) -> bool {
    text.len() >= pattern.len()
        && pattern.bytes().zip(text.bytes()).all(|(expected, byte)| match expected {
            b'#' => byte.is_ascii_hexdigit(),
            b'?' => byte.is_ascii_alphanumeric(),
            _ => byte == expected,
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn generated_values_are_replaced_at_word_boundaries() {
        let mut generated = GeneratedValues::default();
        for (prefix, name) in [("web-", "web-x7k2p"), ("web-x7k2p-", "web-x7k2p-b4c9d"), ("db-", "db-0")] {
            let metadata = json!({"generateName": prefix, "name": name});
            generated.learn(&json!({"metadata": metadata, "status": {"podIP": "10.0.0.1"}}));
        }
        for (text, expected) in [
            ("http://web-x7k2p.default:80", "http://web-*.default:80"),
            ("web-x7k2p-b4c9d, db-0", "web-*-*, db-0"),
            ("10.0.0.1:80 10.0.0.12", "<ip>:80 10.0.0.12"),
            ("pvc-0a1b2c3d-0000-4000-8000-0123456789ab", "pvc-<uid>"),
            ("é 2030-01-01T00:00:01.25+02:00 é", "é <time> é"),
            ("2030-01-01", "2030-01-01"),
        ] {
            assert_eq!(generated.replace(text), expected);
        }
    }
}
