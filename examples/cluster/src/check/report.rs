//! The result of a check.

use std::fmt::{self, Write};

use serde::Serialize;

/// The findings of a check. It serializes to the JSON of `cluster check -o json`, and displays as its text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Report {
    /// The Kubernetes version that the objects were checked for, such as `1.37`.
    pub emulated_version: String,
    /// The number of objects in the input.
    pub objects: usize,
    /// The findings, by file and line.
    pub findings: Vec<Finding>,
}

/// A message about a place in the input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The consequence for the verdict.
    pub severity: Severity,
    /// The name of the file.
    pub file: String,
    /// The one-based line of the field, or of its closest ancestor if the field is absent.
    pub line: usize,
    /// The object's kind. Empty for a syntax error, as are the next three.
    pub kind: String,
    /// The namespace that the object names, if any.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The path of the field, such as `spec.ports[0].port`. Empty if the message is about the whole object.
    pub field: String,
    /// The message, which has no value of a Secret.
    pub message: String,
}

/// The class of a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    /// The input is malformed, or the server rejects the object or its pod.
    Error,
    /// The object is accepted with a warning.
    Warning,
    /// The object needs another one that the input lacks.
    Assumed,
    /// A verdict would need something that only a cluster has.
    Unchecked,
}

impl Report {
    /// Returns the number of findings with a severity.
    pub fn count(&self, severity: Severity) -> usize {
        self.findings.iter().filter(|finding| finding.severity == severity).count()
    }

    /// Returns whether anything was rejected.
    pub fn has_errors(&self) -> bool {
        self.count(Severity::Error) > 0
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for finding in &self.findings {
            writeln!(f, "{finding}")?;
        }

        write!(
            f,
            "{} for Kubernetes {}: {}, {}, {} assumed, {} unchecked",
            counted(self.objects, "object"),
            self.emulated_version,
            counted(self.count(Severity::Error), "error"),
            counted(self.count(Severity::Warning), "warning"),
            self.count(Severity::Assumed),
            self.count(Severity::Unchecked),
        )
    }
}

/// Writes `file:line: severity: Kind/name: field: message`, which editors and CI systems link to the source.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let position = format!("{}:{}", self.file, self.line);
        let object = format!("{}/{}", self.kind, self.name);
        let parts = [&position, self.severity.as_str(), object.trim_matches('/'), &self.field, &self.message];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();

        // The input may be untrusted, and must not reach the terminal as escape sequences.
        for character in parts.join(": ").chars() {
            if character == '\n' {
                f.write_str("\n    ")?;
            } else if character.is_control() {
                write!(f, "{}", character.escape_default())?;
            } else {
                f.write_char(character)?;
            }
        }
        Ok(())
    }
}

impl Severity {
    fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Assumed => "assumed",
            Self::Unchecked => "unchecked",
        }
    }
}

/// Formats a count with its noun, as in `1 error` or `2 errors`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    let suffix = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}
