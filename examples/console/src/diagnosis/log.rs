//! Quotes the end of a container's log, and recognizes failures in it.

use serde_json::Value;

use super::finding::LogRef;
use super::kind::{POD, SECRET};
use super::object::namespace;
use super::{Container, Finding, Link, Lookup, Observed, Severity, references};
use crate::target::text;

/// It has none of the words below, so that it is not taken for a failure.
const WITHHELD: &str = "<withheld, since a Secret of the pod is unreadable>";
/// The reasons of a pod's Events that may quote a probe, a hook, or a command with its variables expanded.
const OUTPUT_REASONS: [&str; 5] =
    ["Unhealthy", "ProbeWarning", "FailedPostStartHook", "FailedPreStopHook", "Failed"];
const MAX_LINES: usize = 8;
const MAX_LINE_CHARS: usize = 240;
/// A failure that more lines than these have followed is taken to be over.
const RECENT_LINES: usize = 3;
const FAILURE_WORDS: [&str; 12] = [
    "error",
    "fatal",
    "failed",
    "exception",
    "denied",
    "forbidden",
    "unauthorized",
    "refused",
    "unreachable",
    "enotfound",
    "econnrefused",
    "nxdomain",
];
/// Common messages of resolvers, system calls and shells that have none of those words.
const FAILURE_PHRASES: [&str; 18] = [
    "no such ",
    "bad address",
    "not resolve",
    "not translate host",
    "service not known",
    "name resolution",
    "unknownhost",
    "timed out",
    "i/o timeout",
    "read-only file system",
    "no space left",
    "not permitted",
    "is a directory",
    "not found",
    "already in use",
    "can't ",
    "cannot ",
    "unable to ",
];

/// Adds the last lines of the log that a warning or error points to.
pub(super) fn quote(finding: Finding, observed: &Observed) -> Finding {
    if finding.severity < Severity::Warning {
        return finding;
    }
    let (Some(link), Some(log)) = (&finding.object, &finding.log) else { return finding };
    let Some(pod) = observed.get(POD, &link.namespace, &link.name).found() else { return finding };

    let log_lines = last_lines(pod, log, observed);
    Finding { log_lines, ..finding }
}

/// Returns what a pod has written, without credentials and without the values of the Secrets that it uses.
pub(super) fn redacted(pod: &Value, output: &str, observed: &Observed) -> String {
    if output.trim().is_empty() {
        return String::new();
    }

    let mut used = references::of_volumes(&pod["spec"]);
    for container in Container::all(pod) {
        used.extend(references::of_environment(container.spec));
    }

    // Asking for a Secret makes its values known. There is no early exit, so that all are read in one round.
    let mut is_known = true;
    for secret in used.iter().filter(|it| it.kind == SECRET) {
        is_known &= match observed.get(SECRET, namespace(pod), &secret.name) {
            Lookup::Found(_) => true,
            // A pod keeps the values of a Secret that is deleted after it has started.
            Lookup::Missing => secret.optional,
            Lookup::Unknown => false,
        };
    }

    if is_known { observed.redactor.redact(output) } else { WITHHELD.to_owned() }
}

/// Returns the message of an object's Event, which is redacted like a log if it may quote a container.
pub(crate) fn event_message(object: &Value, event: &Value, observed: &Observed) -> String {
    let message = text(&event["message"]);

    // A pod without a container has no output, and its Events name what is missing.
    let has_container = Container::all(object).iter().any(|it| it.status["containerID"].is_string());
    if has_container && OUTPUT_REASONS.contains(&text(&event["reason"])) {
        return redacted(object, message, observed);
    }
    message.to_owned()
}

/// Returns the last lines of a container's current log.
pub(super) fn tail(pod: &Value, container: &Container<'_>, observed: &Observed) -> Vec<String> {
    last_lines(pod, &LogRef { container: container.name().into(), previous: false }, observed)
}

pub(super) fn recent(pod: &Value, container: &Container<'_>, observed: &Observed) -> Vec<String> {
    let mut lines = tail(pod, container, observed);
    lines.split_off(lines.len().saturating_sub(RECENT_LINES))
}

/// Finds a failure at the end of the log of a container that Kubernetes takes to be healthy.
pub(super) fn logged_failure(pod: &Value, container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let lines = recent(pod, container, observed);
    let line = lines.iter().rfind(|line| is_failure(line))?;

    let finding = Finding::info(format!("the log of {} may show a failure", container.title())).detail(line);
    Some(container.with_log(finding, None))
}

pub(super) fn is_failure(line: &str) -> bool {
    let line = line.to_lowercase();
    // A word before `=` or in quotes before `:` is the name of a field, as in `failed=0`.
    let mut words = line.split(|it: char| !it.is_alphanumeric() && !"_-=/".contains(it));
    let has_word = words.any(|it| {
        let word = it.rsplit('=').next().unwrap_or(it);
        FAILURE_WORDS.contains(&word)
            && ![format!("\"{word}\":"), format!(" 0 {word}")].iter().any(|it| line.contains(it))
    });
    has_word || FAILURE_PHRASES.iter().any(|it| line.contains(it))
}

fn last_lines(pod: &Value, log: &LogRef, observed: &Observed) -> Vec<String> {
    // The kubelet sends this error with status 200.
    let log =
        observed.log(&Link::to(pod), log).filter(|it| !it.starts_with("unable to retrieve container logs"));
    // A line that is already truncated could end in the unrecognizable start of a secret.
    let log = redacted(pod, log.unwrap_or_default(), observed);

    let lines = log.rsplit(['\n', '\r']).map(printable).filter(|it| !it.trim().is_empty());
    let mut last = Vec::from_iter(lines.take(MAX_LINES).map(|line| truncated(line, MAX_LINE_CHARS)));
    last.reverse();
    last
}

/// Removes color sequences, control characters, and the characters that reorder text.
pub(crate) fn printable(text: &str) -> String {
    let mut chars = text.chars().peekable();
    let mut kept = String::new();

    while let Some(next) = chars.next() {
        match next {
            '\x1b' if chars.next_if_eq(&'[').is_some() => _ = chars.find(|it| ('@'..='~').contains(it)),
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {}
            _ if next.is_whitespace() => kept.push(' '),
            _ if next.is_control() => {}
            _ => kept.push(next),
        }
    }
    kept
}

pub(super) fn truncated(mut text: String, max_chars: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(max_chars) {
        text.replace_range(end.., "…");
    }
    text
}
