//! Pairs the rules of canary Ingresses with the main rules whose backend they may replace.

use std::collections::{HashMap, HashSet};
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
    /// The keys of `rules` that have a main rule.
    matched: HashSet<(&'i str, RuleKey<'i>)>,
}

struct CanaryRule<'i> {
    ingress: &'i Ingress,
    position: usize,
    service: &'i IngressServiceBackend,
    policy: Arc<CanaryPolicy>,
}

impl<'i> RuleKey<'i> {
    pub(super) fn new(host: &'i str, path: &'i HTTPIngressPath) -> Self {
        let text = path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
        Self::Path { host, path: text, path_type: &path.path_type }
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
        for (position, ingress) in ingresses.iter().enumerate().filter(|(_, ingress)| is_canary(ingress)) {
            canaries.add(ingress, position, patterns);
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

            let rule = CanaryRule { ingress, position, service, policy: policy.clone() };
            if self.rules.entry((namespace(ingress), key)).or_insert(rule).position != position {
                let message =
                    format!("an older canary has {}, so this one does not serve it", key.describe());
                problems.push(WarningEvent::new("RuleConflict", message));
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
        let namespace = namespace(main);
        let rule = self.rules.get(&(namespace, key))?;
        let problems = self.problems.entry(rule.position).or_default();
        self.matched.insert((namespace, key));
        if let Some(problem) = unenforced_restriction(rule.ingress, main) {
            problems.push(problem);
            return None;
        }

        let mut backend = ServiceResolver { namespace, lookups, problems }.resolve(rule.service);
        options.inspect(|options| options.configure_backend(&mut backend));
        backend
            .is_available()
            .then(|| Arc::new(CanaryBackend { backend: backend.into(), policy: rule.policy.clone() }))
    }

    /// Returns the problems of each canary by its position, once all main rules have been built.
    pub(super) fn into_problems(mut self) -> HashMap<usize, Vec<WarningEvent>> {
        for (key, rule) in self.rules.iter().filter(|(key, _)| !self.matched.contains(*key)) {
            let message = format!("no main Ingress of this namespace has {}", key.1.describe());
            let problem = WarningEvent::new("MainIngressNotFound", message);
            self.problems.entry(rule.position).or_default().push(problem);
        }
        self.problems
    }
}

/// Only the main rule's checks run. ingress-nginx ignores a canary's own, which would publish a backend that its
/// author meant to protect. A copy of the main Ingress's annotations is harmless.
fn unenforced_restriction(canary: &Ingress, main: &Ingress) -> Option<WarningEvent> {
    let inherited = Vec::from_iter(access_annotations(&main.metadata));
    let is_canary_flag = |key: &str| key.to_ascii_lowercase().ends_with("/canary");
    let missing =
        access_annotations(&canary.metadata).find(|key| !is_canary_flag(key) && !inherited.contains(key));
    let cause = match missing {
        Some(key) => format!("lacks {key}"),
        None => format!("has another {}", differing_annotation(canary, main)?),
    };

    let message =
        format!("not served: a canary has the checks of Ingress {}, which {cause}", main.name_any());
    Some(WarningEvent::new("UnsupportedAnnotation", message))
}

fn backends(ingress: &Ingress) -> impl Iterator<Item = (RuleKey<'_>, &IngressBackend)> {
    let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
    let paths = rules.flat_map(|rule| {
        let host = rule.host.as_deref().unwrap_or_default();
        let paths = rule.http.iter().flat_map(|http| &http.paths);
        paths.map(move |path| (RuleKey::new(host, path), &path.backend))
    });

    let default = ingress.spec.iter().flat_map(|spec| &spec.default_backend);
    paths.chain(default.map(|backend| (RuleKey::DefaultBackend, backend)))
}

fn namespace(ingress: &Ingress) -> &str {
    ingress.metadata.namespace.as_deref().unwrap_or_default()
}
