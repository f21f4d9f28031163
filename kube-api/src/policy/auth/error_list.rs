//! Formats several errors as one message.

use std::fmt::Display;

/// Formats errors like upstream's aggregate error: a single error as it is, and several as `[first, second]`.
pub(crate) fn format_error_list(errors: &[impl Display]) -> String {
    if let [error] = errors {
        return error.to_string();
    }

    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    format!("[{}]", messages.join(", "))
}
