//! PodSecurity: pods keep to the standard that their namespace names.
//!
//! A namespace's labels name up to three standards. What a pod does beyond the first is refused, beyond the third its author is warned,
//! and so is who creates what makes such pods. What goes beyond the second stands in the audit log.

mod baseline;
mod containers;
mod restricted;
mod standard;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{Admission, Operation, Review, namespace};
use containers::Pod;
use standard::{Level, Policy, Standard};

/// Which standards pods keep to, beyond what the labels of their namespaces say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PodSecurityConfig {
    /// Labels that a namespace has unless it says otherwise, such as `pod-security.kubernetes.io/enforce: baseline`. Default: none, by
    /// which everything is allowed.
    pub defaults: BTreeMap<String, String>,
    /// Namespaces in which nothing is checked. Default: none.
    pub exempt_namespaces: Vec<String>,
    /// Users whose pods are not checked. Default: none.
    pub exempt_users: Vec<String>,
    /// Runtime classes whose pods are not checked. Default: none.
    pub exempt_runtime_classes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct PodSecurity(pub(super) PodSecurityConfig);

/// Where the kinds that hold a description of pods have it.
const TEMPLATES: [(&str, &str, &str); 8] = [
    ("", "replicationcontrollers", "/spec/template"),
    ("", "podtemplates", "/template"),
    ("apps", "replicasets", "/spec/template"),
    ("apps", "deployments", "/spec/template"),
    ("apps", "statefulsets", "/spec/template"),
    ("apps", "daemonsets", "/spec/template"),
    ("batch", "jobs", "/spec/template"),
    ("batch", "cronjobs", "/spec/jobTemplate/spec/template"),
];

/// What a write is about.
enum Concern {
    Namespace,
    Pod,
    Template(&'static str),
}

fn concern(review: &Review<'_>) -> Option<Concern> {
    let is = |group: &str, plural: &str| review.kind.group == group && review.kind.plural == plural;
    if review.operation == Operation::Delete {
        return None;
    }
    if is("", "pods") {
        return matches!(review.subresource, "" | "ephemeralcontainers" | "resize").then_some(Concern::Pod);
    }
    if !review.subresource.is_empty() {
        return None;
    }
    if is("", "namespaces") {
        return Some(Concern::Namespace);
    }
    let template = TEMPLATES.iter().find(|(group, plural, _)| is(group, plural));
    template.map(|(.., pointer)| Concern::Template(pointer))
}

/// Where the object of a write describes a pod, as a JSON pointer.
pub(super) fn pod_place(review: &Review<'_>) -> Option<&'static str> {
    match concern(review)? {
        Concern::Namespace => None,
        Concern::Pod => Some(""),
        Concern::Template(pointer) => Some(pointer),
    }
}

#[async_trait]
impl Admission for PodSecurity {
    fn handles(&self, review: &Review<'_>) -> bool {
        concern(review).is_some()
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(object) = object else { return Ok(()) };
        let Some(place) = pod_place(review) else { return self.labels(review, object, old) };
        let (is_pod, pod) = (place.is_empty(), object.at(place).unwrap_or_default());
        if is_pod && old.is_some_and(|old| !is_significant(pod, old)) {
            return Ok(());
        }
        let Some(policy) = self.policy(review, pod, lookup).await? else { return Ok(()) };
        let pod = Pod::new(pod);
        if let Some(found) = violated(policy.audit, &pod) {
            note("audit-violations", format!("would violate {found}"));
        }
        if is_pod {
            note("enforce-policy", policy.enforce.to_string());
            if let Some(found) = violated(policy.enforce, &pod) {
                return Err(Error::forbidden(review.target(), format!("violates {found}")));
            }
        }
        violated(policy.warn, &pod)
            .into_iter()
            .for_each(|found| notes::warn(format!("would violate {found}")));
        Ok(())
    }

    async fn warnings(
        &self,
        review: &Review<'_>,
        object: &Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<Vec<String>> {
        if pod_place(review).is_some() { Ok(Vec::new()) } else { self.existing(object, old, lookup).await }
    }
}

/// The standard and what a pod does beyond it, if anything.
fn violated(standard: Standard, pod: &Pod<'_>) -> Option<String> {
    let violations = standard.violations(pod);
    (!violations.is_empty()).then(|| format!("PodSecurity \"{standard}\": {}", details(&violations)))
}

fn note(key: &str, value: String) {
    notes::annotate([standard::PREFIX, key].concat(), value);
}

/// What is wrong with a pod: in a few words, and where.
#[derive(Debug, PartialEq, Eq)]
struct Violation {
    reason: &'static str,
    detail: String,
}

fn details(violations: &[Violation]) -> String {
    let words = violations.iter().map(|violation| format!("{} ({})", violation.reason, violation.detail));
    words.collect::<Vec<_>>().join(", ")
}

/// Whether an update brings other containers or images; what else may change was checked before.
fn is_significant(new: &Value, old: &Value) -> bool {
    images(new) != images(old)
}

fn images(pod: &Value) -> Vec<[&Value; 2]> {
    let containers = Pod::new(pod).containers.into_iter();
    containers.map(|container| [&container["name"], &container["image"]]).collect()
}

impl PodSecurity {
    fn is_exempt(&self, namespace: &str) -> bool {
        self.0.exempt_namespaces.iter().any(|exempt| exempt == namespace)
    }

    /// The standards that a pod has to keep to; `None`: nobody asks.
    async fn policy(&self, review: &Review<'_>, pod: &Value, lookup: &dyn Lookup) -> Result<Option<Policy>> {
        let class = text(pod, "/spec/runtimeClassName");
        let exemptions = [
            ("namespace", self.is_exempt(review.namespace)),
            ("user", self.0.exempt_users.contains(&review.user.name)),
            ("runtimeClass", self.0.exempt_runtime_classes.iter().any(|exempt| exempt == class)),
        ];
        if let Some((reason, _)) = exemptions.into_iter().find(|(_, holds)| *holds) {
            note("exempt", reason.to_owned());
            return Ok(None);
        }
        let namespace = namespace::read(review.namespace, lookup).await?;
        Ok(namespace.map(|namespace| Policy::of(&self.0.defaults, &namespace).0))
    }

    /// Labels that name a standard must name one that there is.
    fn labels(&self, review: &Review<'_>, namespace: &Value, old: Option<&Value>) -> Result<()> {
        let errors = Policy::of(&self.0.defaults, namespace).1;
        if errors.is_empty() || old.is_some_and(|old| Policy::of(&self.0.defaults, old).1 == errors) {
            return Ok(());
        }
        let (kind, name) = (review.kind.kind.to_string(), review.name.to_owned());
        Err(Error::Invalid { kind, group: String::new(), name, errors })
    }

    /// Which pods would be refused by the stricter standard that a namespace gets.
    async fn existing(
        &self,
        namespace: &Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<Vec<String>> {
        const MOST: usize = 3000;
        let name = meta(namespace, "name");
        let policy = Policy::of(&self.0.defaults, namespace).0;
        if self.is_exempt(name) {
            return Ok(policy.ignored(name, namespace).into_iter().collect());
        }
        let Some(before) = old.map(|old| Policy::of(&self.0.defaults, old).0.enforce) else {
            return Ok(Vec::new());
        };
        let now = policy.enforce;
        if now.level == Level::Privileged || (now.version == before.version && now.level <= before.level) {
            return Ok(Vec::new());
        }
        let pods = lookup.list("", "pods", name).await?;
        let mut found = Vec::new();
        if pods.len() > MOST {
            found.push(format!(
                "new PodSecurity enforce level only checked against the first {MOST} of {} existing pods",
                pods.len()
            ));
        }
        found.extend(self.violators(name, now, pods.iter().take(MOST).map(AsRef::as_ref)));
        Ok(found)
    }

    fn violators<'p>(&self, name: &str, now: Standard, pods: impl Iterator<Item = &'p Value>) -> Vec<String> {
        let mut by_reason: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for pod in pods {
            let class = text(pod, "/spec/runtimeClassName");
            let violations = now.violations(&Pod::new(pod));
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
            "existing pods in namespace {name:?} violate the new PodSecurity enforce level \"{now}\""
        );
        lines.insert(0, head);
        lines
    }
}
