//! Pairs the rules of canary Ingresses with the main rules whose backend they may replace.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressServiceBackend};
use kube::ResourceExt;

use super::resolve::ServiceResolver;
use crate::annotations::canary::{CanaryBackend, CanaryPolicy, is_canary};
use crate::annotations::classify::access_annotations;
use crate::annotations::client_auth::differing_annotation;
use crate::annotations::options::NginxOptions;
use crate::annotations::pattern::PathRegexCache;
use crate::backends::lookups::ServiceLookups;
use crate::resources::events::WarningEvent;
use crate::resources::ingress::{
    default_backend, ingress_namespace, ingress_rules, path_or_root, rule_host, rule_paths,
};

/// The parts that a canary's rule and its main rule have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum RuleKey<'i> {
    DefaultBackend,
    Path { host: &'i str, path: &'i str, path_type: &'i str },
}

/// The canary Ingresses of one rebuild.
#[derive(Default)]
pub(super) struct Canaries<'i> {
    /// The oldest canary for each rule, by namespace.
    rules: HashMap<(&'i str, RuleKey<'i>), CanaryRule<'i>>,
    /// The problems of each canary, by its position among all Ingresses.
    problems: HashMap<usize, Vec<WarningEvent>>,
}

struct CanaryRule<'i> {
    ingress: &'i Ingress,
    /// The position of `ingress` among all Ingresses.
    position: usize,
    service: &'i IngressServiceBackend,
    policy: Arc<CanaryPolicy>,
    has_main_rule: bool,
}

impl<'i> RuleKey<'i> {
    pub(super) fn new(host: &'i str, http_path: &'i HTTPIngressPath) -> Self {
        Self::Path { host, path: path_or_root(http_path), path_type: &http_path.path_type }
    }

    fn describe(self) -> String {
        match self {
            Self::DefaultBackend => "a default backend".to_owned(),
            Self::Path { host, path, path_type } => format!("the {path_type} rule {host}{path}"),
        }
    }
}

impl<'i> Canaries<'i> {
    /// Collects the canaries among Ingresses that are ordered oldest first.
    pub(super) fn new(ingresses: &'i [Arc<Ingress>], patterns: &mut PathRegexCache) -> Self {
        let mut canaries = Self::default();
        for (position, ingress) in ingresses.iter().enumerate() {
            if is_canary(ingress) {
                canaries.add(ingress, position, patterns);
            }
        }
        canaries
    }

    fn add(&mut self, ingress: &'i Ingress, position: usize, patterns: &mut PathRegexCache) {
        let problems = self.problems.entry(position).or_default();
        let policy = Arc::new(CanaryPolicy::from_annotations(ingress, patterns, problems));

        for (key, backend) in backends(ingress) {
            let Some(service) = &backend.service else {
                problems.push(WarningEvent::unsupported_backend());
                continue;
            };

            match self.rules.entry((ingress_namespace(ingress), key)) {
                Entry::Vacant(entry) => {
                    let policy = policy.clone();
                    entry.insert(CanaryRule { ingress, position, service, policy, has_main_rule: false });
                }
                // A canary that repeats one of its own rules is not in conflict.
                Entry::Occupied(entry) if entry.get().position == position => {}
                Entry::Occupied(_) => {
                    let message =
                        format!("an older canary has {}, so this one does not serve it", key.describe());
                    problems.push(WarningEvent::new("RuleConflict", message));
                }
            }
        }
    }

    /// Returns the canary for a rule of the Ingress `main`. Its backend is configured like that of `main`.
    pub(super) fn for_rule(
        &mut self,
        main: &'i Ingress,
        key: RuleKey<'i>,
        options: Option<&NginxOptions>,
        lookups: &ServiceLookups<'_>,
    ) -> Option<Arc<CanaryBackend>> {
        let namespace = ingress_namespace(main);
        let rule = self.rules.get_mut(&(namespace, key))?;
        rule.has_main_rule = true;

        let problems = self.problems.entry(rule.position).or_default();
        if let Some(problem) = unenforced_restriction(rule.ingress, main) {
            problems.push(problem);
            return None;
        }

        let mut backend = ServiceResolver { namespace, lookups, problems }.resolve(rule.service);
        if let Some(options) = options {
            options.configure_backend(&mut backend);
        }

        // A canary without a ready endpoint leaves all requests to the main backend.
        if !backend.is_available() {
            return None;
        }
        Some(Arc::new(CanaryBackend { backend: backend.into(), policy: rule.policy.clone() }))
    }

    /// Returns the problems of each canary by its position, once all main rules have been built.
    pub(super) fn into_problems(mut self) -> HashMap<usize, Vec<WarningEvent>> {
        for ((_, key), rule) in &self.rules {
            if !rule.has_main_rule {
                let message = format!("no main Ingress of this namespace has {}", key.describe());
                let problem = WarningEvent::new("MainIngressNotFound", message);
                self.problems.entry(rule.position).or_default().push(problem);
            }
        }
        self.problems
    }
}

/// Returns a problem if a canary has an access restriction that its main Ingress lacks.
///
/// Only the main rule's checks run. ingress-nginx ignores a canary's own, which would publish a backend that its
/// author meant to protect. A copy of the main Ingress's annotations is harmless.
fn unenforced_restriction(canary: &Ingress, main: &Ingress) -> Option<WarningEvent> {
    let inherited: Vec<_> = access_annotations(&main.metadata).collect();
    let missing =
        access_annotations(&canary.metadata).find(|key| !is_canary_flag(key) && !inherited.contains(key));

    let cause = match missing {
        Some(key) => format!("lacks {key}"),
        None => {
            let key = differing_annotation(canary, main)?;
            format!("has another {key}")
        }
    };

    let message =
        format!("not served: a canary has the checks of Ingress {}, which {cause}", main.name_any());
    Some(WarningEvent::new("UnsupportedAnnotation", message))
}

/// Whether an annotation is some controller's `canary`, which counts as an access annotation elsewhere.
fn is_canary_flag(key: &str) -> bool {
    key.to_ascii_lowercase().ends_with("/canary")
}

/// Returns the backends of an Ingress's paths, and its default backend.
fn backends(ingress: &Ingress) -> Vec<(RuleKey<'_>, &IngressBackend)> {
    let mut backends = Vec::new();
    for rule in ingress_rules(ingress) {
        for http_path in rule_paths(rule) {
            backends.push((RuleKey::new(rule_host(rule), http_path), &http_path.backend));
        }
    }
    if let Some(backend) = default_backend(ingress) {
        backends.push((RuleKey::DefaultBackend, backend));
    }
    backends
}
