//! Keeps the values of Secrets out of messages.
//!
//! Searching a message for the values would not do: a policy can encode or slice them, and a gap in a known sentence
//! gives a short value away. So every part of a message that can derive from a value is dropped.

use serde_json::Value;

use super::verdict::Message;

const WITHHELD: &str = "(details withheld, since they may quote a Secret)";
/// The server's placeholder for a value. The explanation after it can still quote a character.
const REDACTED: &str = "<secret contents redacted>";
/// The field errors that go on with the offending value.
const VALUE_PREFIXES: [&str; 4] = ["Invalid value", "Unsupported value", "Duplicate value", "Not found"];
/// The starts of messages that a policy's expressions contribute to.
const POLICY_PREFIXES: [&str; 3] = ["ValidatingAdmissionPolicy ", "Validation failed for ", "policy "];
/// The starts of messages without a field that never quote a value.
const SAFE_PREFIXES: [&str; 4] = [
    "exceeded quota: ",
    "Request entity too large: ",
    "tls: failed to find any PEM data",
    "tls: private key does not match",
];

/// Redacts a message about a Secret.
pub(super) fn about_secret(message: &mut Message) {
    if !message.field.is_empty() {
        message.field = field(&message.field);
        message.text = without_value(&message.text);
    } else if !starts_with_any(&message.text, &SAFE_PREFIXES) {
        message.text = without_details(&message.text);
    }
}

/// Redacts a message about any object, for a server on which a policy has Secrets as its parameters.
pub(super) fn with_secret_params(message: &mut Message) {
    message.text = if starts_with_any(&message.text, &POLICY_PREFIXES) {
        without_details(&message.text)
    } else {
        without_value(&message.text)
    };
}

/// Cuts a field path before the first key that no Secret can have.
///
/// Such a key may hold a value: without a space after the colon, `{password:value}` is a single key in YAML.
pub(super) fn field(path: &str) -> String {
    let Some((valid_start, _)) = path.split_once(|character| !is_path_character(character)) else {
        return path.to_owned();
    };
    valid_start.rsplit_once(['[', '.']).map_or("", |(parent, _)| parent).to_owned()
}

/// Drops the input that a YAML error quotes. The kind of a malformed document is unknown, so any may be a Secret.
pub(super) fn syntax_error(cause: &str) -> String {
    // The parser quotes input in backticks, except for a number that JSON cannot hold.
    match cause.split_once('`') {
        Some(("cannot decode ", _)) => "the value does not match its tag".to_owned(),
        Some((start, _)) => start.trim_end_matches([' ', ':']).to_owned(),
        None if cause.starts_with("unsupported value") => "a number is not finite".to_owned(),
        None => cause.to_owned(),
    }
}

/// Drops everything after the first colon.
fn without_details(text: &str) -> String {
    match text.split_once(": ") {
        Some((start, _)) => format!("{start} {WITHHELD}"),
        None => text.to_owned(),
    }
}

/// Drops the value from a field error such as `Invalid value: "value": explanation`.
fn without_value(text: &str) -> String {
    let Some((prefix, rest)) = text.split_once(": ") else { return text.to_owned() };
    if !VALUE_PREFIXES.contains(&prefix) {
        return text.to_owned();
    }

    // The value may contain colons, so parsing it is the only way to find its end.
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
    match values.next() {
        Some(Ok(value)) if value != REDACTED => format!("{prefix}{}", &rest[values.byte_offset()..]),
        _ => without_details(text),
    }
}

fn is_path_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_./[]".contains(character)
}

fn starts_with_any(text: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| text.starts_with(prefix))
}
