//! The findings about a set of objects, as text and as JSON.

use std::cmp::Reverse;
use std::fmt::{self, Display, Formatter};

use serde::Serialize;

use crate::diagnosis::{Finding, Link, Route, Severity, printable};

/// A finding for each object, the most severe first. Its `Display` is for people, and has no control characters
/// but newlines. It serializes to the format of `cluster why -o json`.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Report {
    severity: Severity,
    items: Vec<Entry>,
    notes: Vec<String>,
    #[serde(skip)]
    scope: Scope,
}

/// The namespaces that a report covers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope {
    Namespace,
    /// The text names each object's namespace.
    Cluster,
}

/// The diagnosis of one object.
#[derive(Debug, Serialize)]
pub(super) struct Entry {
    pub(super) object: Link,
    pub(super) finding: Finding,
    pub(super) routes: Vec<Route>,
}

impl Report {
    pub(super) fn new(mut items: Vec<Entry>, mut notes: Vec<String>, scope: Scope) -> Self {
        items.sort_by_key(|entry| Reverse(entry.finding.severity));
        if items.is_empty() {
            notes.push("No objects were found.".into());
        }

        // A note means that something was not checked, so the report cannot be `Ok`.
        let least = if notes.is_empty() { Severity::Ok } else { Severity::Info };
        let severity = items.first().map_or(least, |entry| entry.finding.severity.max(least));
        Self { severity, items, notes, scope }
    }

    /// Returns the highest severity. It is at least [`Severity::Info`] if something was left out.
    pub fn severity(&self) -> Severity {
        self.severity
    }

    /// Counts the objects whose finding has at least this severity.
    pub fn count(&self, severity: Severity) -> usize {
        self.items.iter().filter(|entry| entry.finding.severity >= severity).count()
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut lines: Vec<String> = self.items.iter().flat_map(|entry| entry.lines(self.scope)).collect();
        if let [only] = &self.items[..] {
            lines.extend(only.routes.iter().flat_map(route_lines));
        }
        lines.extend(self.notes.iter().map(|note| labeled("note", note)));
        lines.dedup_by(|line, previous| line.is_empty() && previous.is_empty());

        // The lines quote the cluster's data, which must not control the terminal.
        let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
        f.write_str(lines.join("\n").trim_end())
    }
}

impl Entry {
    fn lines(&self, scope: Scope) -> Vec<String> {
        let finding = &self.finding;
        let headline = format!("{}: {}", self.reference(&self.object, scope), finding.sentence());
        let mut lines = vec![labeled(label(finding.severity), &headline)];
        if finding.severity == Severity::Ok {
            return lines;
        }

        for line in &finding.log_lines {
            lines.push(labeled("", &format!("| {line}")));
        }
        if let Some(remedy) = finding.remedy {
            lines.push(labeled("", remedy));
        }

        if finding.severity >= Severity::Warning {
            if let Some(other) = &finding.object
                && *other != self.object
            {
                lines.push(labeled("", &format!("See {}", self.reference(other, scope))));
            }
            lines.push(String::new());
        }
        lines
    }

    /// Formats a link as arguments for kubectl.
    fn reference(&self, link: &Link, scope: Scope) -> String {
        let reference = format!("{}/{}", link.kind.to_lowercase(), link.name);
        let is_local = link.namespace.is_empty()
            || (matches!(scope, Scope::Namespace) && link.namespace == self.object.namespace);
        if is_local { reference } else { format!("{reference} -n {}", link.namespace) }
    }
}

fn route_lines(route: &Route) -> Vec<String> {
    let mut lines = vec![String::new(), route.title.clone()];
    for step in &route.steps {
        let text = format!("{:<14} {}", step.name, step.finding.sentence());
        lines.push(labeled(label(step.finding.severity), &text));
    }
    lines
}

fn labeled(label: &str, text: &str) -> String {
    format!("{label:<8} {text}")
}

fn label(severity: Severity) -> &'static str {
    match severity {
        Severity::Ok => "ok",
        Severity::Info => "info",
        Severity::Warning => "warning",
        Severity::Error => "error",
    }
}
