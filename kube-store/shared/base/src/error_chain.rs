//! Formats errors on one line.

use std::borrow::Cow;
use std::error::Error;

/// The prefixes that the `kube` crate adds to an error at each layer of a client.
const WRAPPER_PREFIXES: [&str; 2] = ["ServiceError: ", "HyperError: "];
/// The `kube` crate displays an API error as `ApiError: MESSAGE: REASON (Status { … })`.
const API_PREFIX: &str = "ApiError: ";
const STATUS_DUMP: &str = " (Status { ";

/// Formats an error and its chain of sources on one line, omitting repeated messages.
pub fn error_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = String::new();
    let mut previous = String::new();
    for cause in std::iter::successors(Some(error), |cause| (*cause).source()) {
        let message = plain_message(&cause.to_string()).into_owned();

        // Many errors include their source's message, and a `Status` repeats its API error's with a reason added.
        let is_repeated = text.contains(&message) || without_reason(&message) == Some(previous.as_str());
        if !is_repeated {
            if !text.is_empty() {
                text.push_str(": ");
            }
            text.push_str(&message);
        }
        previous = message;
    }
    text
}

/// Removes the type names and the debug dump that the `kube` crate puts into its errors' messages. It works on
/// text, because such a message is often embedded in another error's.
pub fn plain_message(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    while let Some(shorter) = without_status_dump(&text) {
        text = shorter.into();
    }
    for prefix in WRAPPER_PREFIXES {
        if text.contains(prefix) {
            text = text.replace(prefix, "").into();
        }
    }
    text
}

/// Replaces the first API error in `text` by its message. Returns `None` if there is no complete one.
fn without_status_dump(text: &str) -> Option<String> {
    let (before, error) = text.split_once(API_PREFIX)?;
    let (status, dump) = error.split_once(STATUS_DUMP)?;
    let message = without_reason(status).unwrap_or(status);
    Some(format!("{before}{message}{}", after_closing_parenthesis(dump)?))
}

/// Returns the message of a `Status` that is displayed as `MESSAGE: REASON`.
fn without_reason(status: &str) -> Option<&str> {
    let (message, reason) = status.rsplit_once(": ")?;
    if message.is_empty() || !reason.chars().all(char::is_alphabetic) {
        return None;
    }
    Some(message)
}

/// Returns the text after the first unmatched `)` outside string literals.
fn after_closing_parenthesis(dump: &str) -> Option<&str> {
    let mut chars = dump.chars();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    while let Some(character) = chars.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => {
                // The escaped character may be a quotation mark.
                chars.next();
            }
            _ if is_quoted => {}
            '(' => depth += 1,
            ')' if depth == 0 => return Some(chars.as_str()),
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_message_drops_type_names_and_status_dumps() {
        let api = r#"ApiError: pods "a)" not found: NotFound (Status { message: "pods \"a)\" not found", details: Some(X) })"#;
        for (text, expected) in [
            ("read: ServiceError: ServiceError: HyperError: closed", "read: closed"),
            (api, r#"pods "a)" not found"#),
            (
                format!("get: {api}, {api}; again").as_str(),
                r#"get: pods "a)" not found, pods "a)" not found; again"#,
            ),
            ("ApiError: cut:  (Status { code", "ApiError: cut:  (Status { code"),
        ] {
            assert_eq!(plain_message(text), expected);
        }
    }
}
