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

/// The workload resources, each with the JSON pointer to its pod template.
const POD_TEMPLATE_POINTERS: [(&str, &str, &str); 8] = [
    ("", "replicationcontrollers", "/spec/template"),
    ("", "podtemplates", "/template"),
    ("apps", "replicasets", "/spec/template"),
    ("apps", "deployments", "/spec/template"),
    ("apps", "statefulsets", "/spec/template"),
    ("apps", "daemonsets", "/spec/template"),
    ("batch", "jobs", "/spec/template"),
    ("batch", "cronjobs", "/spec/jobTemplate/spec/template"),
];

/// The type of object that Pod Security checks in a request.
enum CheckedObjectKind {
    Namespace,
    Pod,
    Template(&'static str),
}

fn checked_object(review: &Review<'_>) -> Option<CheckedObjectKind> {
    let is = |group: &str, plural: &str| review.kind.group == group && review.kind.plural == plural;
    if review.operation == Operation::Delete {
        return None;
    }
    if is("", "pods") {
        return matches!(review.subresource, "" | "ephemeralcontainers" | "resize")
            .then_some(CheckedObjectKind::Pod);
    }
    if !review.subresource.is_empty() {
        return None;
    }
    if is("", "namespaces") {
        return Some(CheckedObjectKind::Namespace);
    }
    let template = POD_TEMPLATE_POINTERS.iter().find(|(group, plural, _)| is(group, plural));
    template.map(|(.., pointer)| CheckedObjectKind::Template(pointer))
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
        let Some(object) = object else { return Ok(()) };
        let Some(pointer) = pod_pointer(review) else { return self.validate_labels(review, object, old) };
        let is_pod = pointer.is_empty();
        let pod = object.at(pointer).unwrap_or_default();
        if is_pod && old.is_some_and(|old| !is_significant_update(pod, old)) {
            return Ok(());
        }

        let Some(policy) = self.policy(review, pod, lookup).await? else { return Ok(()) };
        let pod = PodSecurityInput::new(pod);
        let level = review.kind.level();

        if let Some(message) = violation_message(policy.audit, level, &pod) {
            add_audit_annotation(review, "audit-violations", format!("would violate {message}"));
        }
        if is_pod {
            add_audit_annotation(review, "enforce-policy", policy.enforce.to_string());
            if let Some(message) = violation_message(policy.enforce, level, &pod) {
                return Err(Error::forbidden(review.target(), format!("violates {message}")));
            }
        }
        if let Some(message) = violation_message(policy.warn, level, &pod) {
            review.context.recorder.warn(format!("would violate {message}"));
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
        if pod_pointer(review).is_some() {
            Ok(Vec::new())
        } else {
            self.existing_pod_warnings(review.kind.level(), object, old, lookup).await
        }
    }
}

/// Returns a message with the standard and the pod's violations of it, if there are any.
fn violation_message(
    standard: PodSecurityStandard,
    level: Level,
    pod: &PodSecurityInput<'_>,
) -> Option<String> {
    let violations = standard.at(level).violations(pod);
    (!violations.is_empty())
        .then(|| format!("PodSecurity \"{standard}\": {}", format_violations(&violations)))
}

fn add_audit_annotation(review: &Review<'_>, key: &str, value: String) {
    review.context.recorder.annotate([standard::LABEL_PREFIX, key].concat(), value);
}

/// A failed Pod Security check, with a short reason and the details.
#[derive(Debug, PartialEq, Eq)]
struct PodSecurityViolation {
    reason: &'static str,
    detail: String,
}

fn format_violations(violations: &[PodSecurityViolation]) -> String {
    let messages = violations.iter().map(|violation| format!("{} ({})", violation.reason, violation.detail));
    messages.collect::<Vec<_>>().join(", ")
}

/// Whether an update changes the pod's containers or images. Other updates need no new check.
fn is_significant_update(new: &Value, old: &Value) -> bool {
    images(new) != images(old)
}

fn images(pod: &Value) -> Vec<[&Value; 2]> {
    let containers = PodSecurityInput::new(pod).containers.into_iter();
    containers.map(|container| [&container["name"], &container["image"]]).collect()
}

impl PodSecurity {
    fn is_exempt(&self, namespace: &str) -> bool {
        self.0.exempt_namespaces.iter().any(|exempt| exempt == namespace)
    }

    /// Returns the namespace's Pod Security policy, or `None` if the request is exempt or the namespace does
    /// not exist.
    async fn policy(
        &self,
        review: &Review<'_>,
        pod: &Value,
        lookup: &dyn Lookup,
    ) -> Result<Option<NamespacePodSecurityPolicy>> {
        let class = text(pod, "/spec/runtimeClassName");
        let exemptions = [
            ("namespace", self.is_exempt(review.namespace)),
            ("user", self.0.exempt_users.contains(&review.user.name)),
            ("runtimeClass", self.0.exempt_runtime_classes.iter().any(|exempt| exempt == class)),
        ];
        if let Some((reason, _)) = exemptions.into_iter().find(|(_, holds)| *holds) {
            add_audit_annotation(review, "exempt", reason.to_owned());
            return Ok(None);
        }

        let namespace = namespace::read(review.namespace, review.context, lookup).await?;
        Ok(namespace
            .map(|namespace| NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, &namespace).0))
    }

    /// Rejects a namespace whose Pod Security labels are newly invalid.
    fn validate_labels(&self, review: &Review<'_>, namespace: &Value, old: Option<&Value>) -> Result<()> {
        let errors = NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, namespace).1;
        if errors.is_empty()
            || old.is_some_and(|old| {
                NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, old).1 == errors
            })
        {
            return Ok(());
        }
        let kind = review.kind.kind.to_string();
        let name = review.name.to_owned();
        Err(Error::Invalid { kind, group: String::new(), name, errors })
    }

    /// Returns warnings about existing pods that violate a namespace's new, stricter `enforce` standard.
    async fn existing_pod_warnings(
        &self,
        level: Level,
        namespace: &Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<Vec<String>> {
        const MAX_PODS_TO_CHECK: usize = 3000;
        let name = meta(namespace, "name");
        let policy = NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, namespace).0;
        if self.is_exempt(name) {
            return Ok(policy.exempt_warning(name, namespace).into_iter().collect());
        }
        let Some(before) =
            old.map(|old| NamespacePodSecurityPolicy::from_namespace(&self.0.defaults, old).0.enforce)
        else {
            return Ok(Vec::new());
        };
        let new_standard = policy.enforce;
        if new_standard.level == PodSecurityLevel::Privileged
            || (new_standard.version == before.version && new_standard.level <= before.level)
        {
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
        warnings.extend(self.violating_pod_warnings(
            name,
            new_standard,
            level,
            pods.iter().take(MAX_PODS_TO_CHECK).map(AsRef::as_ref),
        ));
        Ok(warnings)
    }

    fn violating_pod_warnings<'p>(
        &self,
        name: &str,
        new_standard: PodSecurityStandard,
        level: Level,
        pods: impl Iterator<Item = &'p Value>,
    ) -> Vec<String> {
        let mut by_reason: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for pod in pods {
            let class = text(pod, "/spec/runtimeClassName");
            let violations = new_standard.at(level).violations(&PodSecurityInput::new(pod));
            if violations.is_empty() || self.0.exempt_runtime_classes.iter().any(|exempt| exempt == class) {
                continue;
            }
            let reasons: Vec<_> = violations.iter().map(|violation| violation.reason).collect();
            by_reason.entry(reasons.join(", ")).or_default().insert(meta(pod, "name"));
        }
        if by_reason.is_empty() {
            return Vec::new();
        }
        let mut lines: Vec<String> = by_reason
            .iter()
            .map(|(reason, pods)| {
                let first = pods.first().copied().unwrap_or_default();
                match pods.len() {
                    1 => format!("{first}: {reason}"),
                    2 => format!("{first} (and 1 other pod): {reason}"),
                    many => format!("{first} (and {} other pods): {reason}", many - 1),
                }
            })
            .collect();
        lines.sort();
        let head = format!(
            "existing pods in namespace {name:?} violate the new PodSecurity enforce level \"{new_standard}\""
        );
        lines.insert(0, head);
        lines
    }
}
