//! Quotes the end of a container's log, and recognizes failures in it.

use k8s_openapi::api::core::v1::{Event, Pod};

use super::finding::LogRef;
use super::kind::SECRET;
use super::object::{EventExt, Metadata, RedactedSecret, SpecAndStatus};
use super::text::{printable, truncated};
use super::{Container, Finding, Lookup, Object, Observed, Severity, references};

/// Replaces output that cannot be redacted. It has none of the words below, so that it is not taken for a failure.
const WITHHELD: &str = "<withheld, since a Secret of the pod is unreadable>";
/// The reasons of a pod's Events that may quote a probe, a hook, or a command with its variables expanded.
const OUTPUT_REASONS: [&str; 5] =
    ["Unhealthy", "ProbeWarning", "FailedPostStartHook", "FailedPreStopHook", "Failed"];
const MAX_LINES: usize = 8;
const MAX_LINE_CHARS: usize = 240;
/// The number of lines at the end of a log in which a failure counts. An earlier one is taken to be over.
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
pub(super) fn quote(mut finding: Finding, observed: &Observed) -> Finding {
    if finding.severity >= Severity::Warning
        && let Some(link) = &finding.object
        && let Some(log) = &finding.log
        && let Some(pod) = observed.get::<Pod>(&link.namespace, &link.name).found()
    {
        finding.log_lines = last_lines(pod, log, observed);
    }
    finding
}

/// Returns a pod's output without credentials, and without the values of the Secrets that the pod uses.
pub(super) fn redacted(pod: &Pod, output: &str, observed: &Observed) -> String {
    if output.trim().is_empty() {
        return String::new();
    }

    let containers = Container::all(pod);
    let mut used = references::of_volumes(pod.spec());
    for container in &containers {
        used.extend(references::of_environment(&container.spec));
    }

    // Asking for a Secret makes its values known. There is no early exit, so that all are read in one round.
    let mut knows_all_values = true;
    for secret in used.iter().filter(|reference| reference.kind == SECRET) {
        match observed.get::<RedactedSecret>(pod.namespace(), secret.name) {
            Lookup::Found(_) => {}
            Lookup::Missing if secret.optional => {}
            // A pod keeps the values of a Secret that is deleted after it has started.
            Lookup::Missing | Lookup::Unknown => knows_all_values = false,
        }
    }

    if knows_all_values { observed.redactor.redact(output) } else { WITHHELD.to_owned() }
}

/// Returns the message of an object's Event, which is redacted like a log if it may quote a container.
pub(crate) fn event_message(object: &Object, event: &Event, observed: &Observed) -> String {
    // A pod without a container has no output, and its Events name what is missing.
    if let Object::Pod(pod) = object
        && OUTPUT_REASONS.contains(&event.reason())
        && Container::all(pod).iter().any(|container| container.status.container_id.is_some())
    {
        return redacted(pod, event.message(), observed);
    }
    event.message().to_owned()
}

/// Returns the last lines of a container's current log.
pub(super) fn tail(container: &Container<'_>, observed: &Observed) -> Vec<String> {
    let log = LogRef { container: container.name().into(), previous: false };
    last_lines(container.pod, &log, observed)
}

/// Returns the lines of a container's current log in which a failure is taken to last.
pub(super) fn recent(container: &Container<'_>, observed: &Observed) -> Vec<String> {
    let mut lines = tail(container, observed);
    lines.split_off(lines.len().saturating_sub(RECENT_LINES))
}

/// Finds a failure at the end of the log of a container that Kubernetes takes to be healthy.
pub(super) fn logged_failure(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let lines = recent(container, observed);
    let line = lines.iter().rfind(|line| is_failure(line))?;

    let finding = Finding::info(format!("the log of {} may show a failure", container.title())).detail(line);
    Some(container.with_log(finding))
}

/// Guesses whether a line of a log reports a failure.
pub(super) fn is_failure(line: &str) -> bool {
    let line = line.to_lowercase();
    has_failure_word(&line) || FAILURE_PHRASES.iter().any(|phrase| line.contains(phrase))
}

fn has_failure_word(line: &str) -> bool {
    // Paths and identifiers stay whole, so that `GET /error` does not count.
    for token in line.split(|character: char| !character.is_alphanumeric() && !"_-=/".contains(character)) {
        // Only the value of a field counts: `level=error` does, and `failed=0` does not.
        let word = token.rsplit_once('=').map_or(token, |(_name, value)| value);
        if !FAILURE_WORDS.contains(&word) {
            continue;
        }

        let is_json_key = line.contains(&format!("\"{word}\":"));
        let is_zero_count = line.contains(&format!(" 0 {word}"));
        if !is_json_key && !is_zero_count {
            return true;
        }
    }
    false
}

fn last_lines(pod: &Pod, log: &LogRef, observed: &Observed) -> Vec<String> {
    let Some(log) = observed.log(pod, log) else { return Vec::new() };

    // The kubelet sends this error with status 200.
    if log.starts_with("unable to retrieve container logs") {
        return Vec::new();
    }

    // Redaction comes first, since a truncated line could end in the unrecognizable start of a secret.
    let log = redacted(pod, log, observed);
    let mut lines: Vec<String> = log
        .rsplit(['\n', '\r'])
        .map(printable)
        .filter(|line| !line.trim().is_empty())
        .take(MAX_LINES)
        .map(|line| truncated(line, MAX_LINE_CHARS))
        .collect();
    lines.reverse();
    lines
}
