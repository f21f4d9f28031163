//! The `PodSecurity` admission plugin, which checks pods against the Pod Security Standards set by their
//! namespace's labels.
//!
//! A namespace's labels set a standard for each of three modes. `enforce` rejects violating pods, `audit`
//! records violations in the audit log, and `warn` returns a warning for violating pods and pod templates.

mod baseline;
mod containers;
mod restricted;
mod standard;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{Admission, Operation, Review, namespace};
use containers::PodSecurityInput;
use standard::{NamespacePodSecurityPolicy, PodSecurityLevel, PodSecurityStandard};

// The message of a violation starts with one of the two verbs, followed by the standard.
const VIOLATES: &str = "violates ";
const WOULD_VIOLATE: &str = "would violate ";
const STANDARD_PREFIX: &str = "PodSecurity ";

/// The number of existing pods that are checked when a namespace gets a new `enforce` standard.
const MAX_PODS_TO_CHECK: usize = 3000;

/// Cluster-wide defaults and exemptions for Pod Security admission.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PodSecurityConfig {
    /// Default labels for namespaces that do not set them, such as
    /// `pod-security.kubernetes.io/enforce: baseline`. Default: none, which allows every pod.
    pub defaults: BTreeMap<String, String>,
    /// Namespaces that are exempt from all checks. Default: none.
    pub exempt_namespaces: Vec<String>,
    /// Users whose requests are exempt from all checks. Default: none.
    pub exempt_users: Vec<String>,
    /// RuntimeClasses whose pods are exempt from all checks. Default: none.
    pub exempt_runtime_classes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct PodSecurity(pub(super) PodSecurityConfig);

/// A failed Pod Security check, with a short reason and the details.
#[derive(Debug, PartialEq, Eq)]
struct PodSecurityViolation {
    reason: &'static str,
    detail: String,
}

/// The type of object that Pod Security checks in a request.
enum CheckedObjectKind {
    Namespace,
    Pod,
    /// A workload, with the JSON pointer to its pod template.
    Template(&'static str),
}

fn checked_object(review: &Review<'_>) -> Option<CheckedObjectKind> {
    if review.operation == Operation::Delete {
        return None;
    }

    match (review.kind.group.as_ref(), review.kind.plural.as_ref(), review.subresource) {
        ("", "pods", "" | "ephemeralcontainers" | "resize") => Some(CheckedObjectKind::Pod),
        ("", "namespaces", "") => Some(CheckedObjectKind::Namespace),
        (group, plural, "") => template_pointer(group, plural).map(CheckedObjectKind::Template),
        _ => None,
    }
}

/// Returns the JSON pointer to the pod template of a workload resource.
fn template_pointer(group: &str, plural: &str) -> Option<&'static str> {
    match (group, plural) {
        ("", "podtemplates") => Some("/template"),
        ("", "replicationcontrollers")
        | ("apps", "replicasets" | "deployments" | "statefulsets" | "daemonsets")
        | ("batch", "jobs") => Some("/spec/template"),
        ("batch", "cronjobs") => Some("/spec/jobTemplate/spec/template"),
        _ => None,
    }
}

/// Returns the JSON pointer to the pod or pod template in a request's object.
pub(super) fn pod_pointer(review: &Review<'_>) -> Option<&'static str> {
    match checked_object(review)? {
        CheckedObjectKind::Namespace => None,
        CheckedObjectKind::Pod => Some(""),
        CheckedObjectKind::Template(pointer) => Some(pointer),
    }
}

#[async_trait]
impl Admission for PodSecurity {
    fn handles(&self, review: &Review<'_>) -> bool {
        checked_object(review).is_some()
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let (Some(object), Some(kind)) = (object, checked_object(review)) else { return Ok(()) };
        let pod = match kind {
            CheckedObjectKind::Namespace => return self.validate_labels(review, object, old),
            CheckedObjectKind::Pod => object,
            CheckedObjectKind::Template(pointer) => object.at(pointer).unwrap_or_default(),
        };

        // `enforce` applies only to pods. A workload's template is only audited and warned about.
        let is_pod = matches!(kind, CheckedObjectKind::Pod);
        if is_pod && old.is_some_and(|old| !is_significant_update(pod, old)) {
            return Ok(());
        }

        if let Some(reason) = self.exemption(review, pod) {
            add_audit_annotation(review, "exempt", reason.to_owned());
            return Ok(());
        }

        let Some(namespace) = namespace::read(review.namespace, review.context, lookup).await? else {
            return Ok(());
        };
        let policy = self.policy(&namespace);
        let pod = PodSecurityInput::new(pod);
        let level = review.kind.level();

        // `audit` comes first, so that the audit event of a rejected pod has its violations too.
        if let Some(message) = violation_message(policy.audit, level, &pod) {
            add_audit_annotation(review, "audit-violations", format!("{WOULD_VIOLATE}{message}"));
        }
        if is_pod {
            add_audit_annotation(review, "enforce-policy", policy.enforce.to_string());
            if let Some(message) = violation_message(policy.enforce, level, &pod) {
                return Err(Error::forbidden(review.target(), format!("{VIOLATES}{message}")));
            }
        }
        if let Some(message) = violation_message(policy.warn, level, &pod) {
            review.context.recorder.warn(format!("{WOULD_VIOLATE}{message}"));
        }
        Ok(())
    }

    async fn warnings(
        &self,
        review: &Review<'_>,
        object: &Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<Vec<String>> {
        // The warnings about a pod or a template have been recorded by `validate`.
        if !matches!(checked_object(review), Some(CheckedObjectKind::Namespace)) {
            return Ok(Vec::new());
        }
        self.existing_pod_warnings(review.kind.level(), object, old, lookup).await
    }
}

impl PodSecurity {
    /// Returns the reason for the `exempt` audit annotation, if the request is exempt from all checks.
    fn exemption(&self, review: &Review<'_>, pod: &Value) -> Option<&'static str> {
        if self.is_exempt_namespace(review.namespace) {
            Some("namespace")
        } else if self.0.exempt_users.contains(&review.user.name) {
            Some("user")
        } else if self.has_exempt_runtime_class(pod) {
            Some("runtimeClass")
        } else {
            None
        }
    }

    fn is_exempt_namespace(&self, name: &str) -> bool {
        self.0.exempt_namespaces.iter().any(|exempt| exempt == name)
    }

    fn has_exempt_runtime_class(&self, pod: &Value) -> bool {
        let class = text(pod, "/spec/runtimeClassName");
        self.0.exempt_runtime_classes.iter().any(|exempt| exempt == class)
    }

    /// Returns a namespace's policy, with fallbacks in place of invalid labels.
    fn policy(&self, namespace: &Value) -> NamespacePodSecurityPolicy {
        let (policy, _errors) = NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, namespace);
        policy
    }

    /// Rejects a namespace whose Pod Security labels are newly invalid.
    fn validate_labels(&self, review: &Review<'_>, namespace: &Value, old: Option<&Value>) -> Result<()> {
        let (_, errors) = NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, namespace);
        if errors.is_empty() {
            return Ok(());
        }

        // A namespace that is stored with these errors can still be updated in other ways.
        if let Some(old) = old {
            let (_, old_errors) = NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, old);
            if old_errors == errors {
                return Ok(());
            }
        }
        Err(review.invalid_fields(errors))
    }

    /// Returns warnings about existing pods that violate a namespace's new, stricter `enforce` standard.
    async fn existing_pod_warnings(
        &self,
        level: Level,
        namespace: &Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<Vec<String>> {
        let name = meta(namespace, "name");
        let policy = self.policy(namespace);
        if self.is_exempt_namespace(name) {
            return Ok(policy.exempt_warning(name, namespace).into_iter().collect());
        }

        // A new namespace has no pods yet.
        let Some(old) = old else { return Ok(Vec::new()) };

        // Another version may have other checks, so only levels of the same version can be compared.
        let old_standard = self.policy(old).enforce;
        let new_standard = policy.enforce;
        let is_no_stricter =
            new_standard.version == old_standard.version && new_standard.level <= old_standard.level;
        if new_standard.level == PodSecurityLevel::Privileged || is_no_stricter {
            return Ok(Vec::new());
        }

        let pods = lookup.list("", "pods", name).await?;
        let mut warnings = Vec::new();
        if pods.len() > MAX_PODS_TO_CHECK {
            warnings.push(format!(
                "new PodSecurity enforce level only checked against the first {MAX_PODS_TO_CHECK} of {} existing pods",
                pods.len()
            ));
        }

        let checked = pods.iter().take(MAX_PODS_TO_CHECK).map(AsRef::as_ref);
        warnings.extend(self.violating_pod_warnings(name, new_standard, level, checked));
        Ok(warnings)
    }

    /// Returns a heading and one warning for each group of pods that violate a standard for the same reasons.
    fn violating_pod_warnings<'p>(
        &self,
        name: &str,
        new_standard: PodSecurityStandard,
        level: Level,
        pods: impl Iterator<Item = &'p Value>,
    ) -> Vec<String> {
        let mut by_reason: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for pod in pods {
            let violations = new_standard.at(level).violations(&PodSecurityInput::new(pod));
            if violations.is_empty() || self.has_exempt_runtime_class(pod) {
                continue;
            }
            let reasons: Vec<_> = violations.iter().map(|violation| violation.reason).collect();
            by_reason.entry(reasons.join(", ")).or_default().insert(meta(pod, "name"));
        }
        if by_reason.is_empty() {
            return Vec::new();
        }

        let mut lines: Vec<String> =
            by_reason.iter().map(|(reason, pods)| format!("{}: {reason}", describe_pods(pods))).collect();
        lines.sort();

        let heading = format!(
            "existing pods in namespace {name:?} violate the new PodSecurity enforce level \"{new_standard}\""
        );
        lines.insert(0, heading);
        lines
    }
}

/// Names the first pod and counts the others.
fn describe_pods(names: &BTreeSet<&str>) -> String {
    let first = names.first().copied().unwrap_or_default();
    match names.len() {
        1 => first.to_owned(),
        2 => format!("{first} (and 1 other pod)"),
        count => format!("{first} (and {} other pods)", count - 1),
    }
}

/// Returns a message with the standard and the pod's violations of it, if there are any.
fn violation_message(
    standard: PodSecurityStandard,
    level: Level,
    pod: &PodSecurityInput<'_>,
) -> Option<String> {
    let violations = standard.at(level).violations(pod);
    if violations.is_empty() {
        return None;
    }
    Some(format!("{STANDARD_PREFIX}\"{standard}\": {}", format_violations(&violations)))
}

/// Returns whether the text of a warning, or the cause of a rejection, is about a Pod Security violation.
///
/// As upstream does, the plugin gives a client nothing but this text.
pub fn is_pod_security_violation(text: &str) -> bool {
    let rest = text.strip_prefix(VIOLATES).or_else(|| text.strip_prefix(WOULD_VIOLATE));
    rest.is_some_and(|rest| rest.starts_with(STANDARD_PREFIX))
}

fn format_violations(violations: &[PodSecurityViolation]) -> String {
    let messages = violations.iter().map(|violation| format!("{} ({})", violation.reason, violation.detail));
    messages.collect::<Vec<_>>().join(", ")
}

fn add_audit_annotation(review: &Review<'_>, key: &str, value: String) {
    review.context.recorder.annotate([standard::LABEL_PREFIX, key].concat(), value);
}

/// Whether an update changes the pod's containers or images. Other updates need no new check.
fn is_significant_update(new: &Value, old: &Value) -> bool {
    names_and_images(new) != names_and_images(old)
}

fn names_and_images(pod: &Value) -> Vec<(&Value, &Value)> {
    let containers = PodSecurityInput::new(pod).containers.into_iter();
    containers.map(|container| (&container["name"], &container["image"])).collect()
}
