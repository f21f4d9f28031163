//! From Ingresses to routes, and to what is wrong with them.

use std::cmp::Reverse;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};

use super::{Found, Host, Route, Routes, Target, WideGuard};
use crate::Backend;
use crate::access::{self, Guard, Lookup, Lookups, pattern_prefix};
use crate::gateway::written;
use crate::ownership::{Owners, ingress_claims};
use crate::problems::Problem;
use crate::tuning::{PathPatterns, Tuning};

impl Routes {
    /// The routes of the Ingresses that are served, and the problems of each.
    pub(crate) fn build(
        ingresses: &[Arc<Ingress>],
        find: &dyn Fn(&str, &str) -> Found,
        users: Lookup<'_>,
    ) -> (Self, Vec<Vec<Problem>>) {
        let lookups = Lookups { find, users, destinations: &Arc::default() };
        let (routes, problems) = Self::build_with(ingresses, &lookups, &mut PathPatterns::default());
        let claims = ingresses.iter().flat_map(|ingress| ingress_claims(ingress)).collect();
        (routes.owned_by(Arc::new(Owners::new(claims, Vec::new()))), problems)
    }

    /// Builds them with the regular expressions of the last time. They match nothing until they are [owned](Self::owned_by).
    pub(crate) fn build_with(
        ingresses: &[Arc<Ingress>],
        lookups: &Lookups<'_>,
        patterns: &mut PathPatterns,
    ) -> (Self, Vec<Vec<Problem>>) {
        let (mut routes, mut all) = (Self::default(), Vec::new());
        for ingress in ingresses {
            let mut problems = Vec::new();
            let guard = access::read(ingress, lookups, &mut problems);
            let tuning = Tuning::read(ingress, &mut problems).map(Arc::new);
            routes.has_guards |= guard.is_some();
            let (namespace, find) =
                (ingress.metadata.namespace.as_deref().unwrap_or_default().into(), lookups.find);
            Reader { ingress, namespace, guard, tuning, patterns, find, problems: &mut problems }
                .add_to(&mut routes);
            all.push(problems);
        }
        for host in routes.hosts.values_mut() {
            // Stable: of two with the same path the older Ingress's stays first.
            host.paths.sort_by_key(|route| (Reverse(route.path.trim_end_matches('/').len()), !route.exact));
        }
        patterns.forget_unused();
        (routes, all)
    }
}

/// One Ingress while its rules are read.
struct Reader<'r> {
    ingress: &'r Ingress,
    namespace: Arc<str>,
    guard: Option<Arc<Guard>>,
    tuning: Option<Arc<Tuning>>,
    patterns: &'r mut PathPatterns,
    find: &'r dyn Fn(&str, &str) -> Found,
    problems: &'r mut Vec<Problem>,
}

impl Reader<'_> {
    fn add_to(mut self, routes: &mut Routes) {
        let Some(spec) = &self.ingress.spec else { return };
        let default = spec.default_backend.as_ref().and_then(|backend| self.target(backend));
        let rules = spec.rules.as_deref().unwrap_or_default();
        if rules.is_empty() {
            routes.hosts.entry(String::new()).or_default().defaults.extend(default.clone());
        }
        for rule in rules {
            let name = rule.host.as_deref().unwrap_or_default();
            let host = routes.hosts.entry(written(name)).or_default();
            host.defaults.extend(default.clone());
            let paths = rule.http.as_ref().map(|http| http.paths.as_slice()).unwrap_or_default();
            // Such an Ingress is there to guard the paths of others, as the master of nginx's mergeable ones.
            if paths.is_empty() && default.is_none() && !name.is_empty() {
                self.guard_all(host, "", usize::MAX);
            }
            paths.iter().for_each(|path| self.add_path(host, name, path));
        }
    }

    fn add_path(&mut self, host: &mut Host, name: &str, wanted: &HTTPIngressPath) {
        let Some(mut target) = self.target(&wanted.backend) else { return };
        let path = wanted.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
        let exact = wanted.path_type == "Exact";
        if !exact && self.tuning.as_ref().is_some_and(|tuning| tuning.has_patterns()) {
            let compiled = self.patterns.get(path);
            target.pattern =
                compiled.map_err(|why| self.problems.push(Problem::new("InvalidPath", why))).ok();
        }
        // What the pattern was to match would go to a wider rule otherwise.
        if let Some(prefix) = pattern_prefix(path).filter(|_| !exact && target.pattern.is_none()) {
            self.guard_all(host, prefix, path.len());
        }
        // ingress-nginx matches such a path as a string, so its authors expect `/admin` to protect `/admin.php`.
        let restricts = self.guard.as_ref().is_some_and(|guard| guard.restricts());
        if restricts
            && wanted.path_type == "ImplementationSpecific"
            && target.pattern.is_none()
            && !path.ends_with('/')
        {
            self.guard_all(host, path, path.len() - 1);
        }
        let is_same = |other: &Route| {
            other.exact == exact && other.path.trim_end_matches('/') == path.trim_end_matches('/')
        };
        if self.guard.is_some() && host.paths.iter().any(is_same) {
            let message = format!(
                "{name}{path} is shadowed by an earlier rule, so this Ingress's annotations do not apply to it"
            );
            self.problems.push(Problem::new("RuleConflict", message));
        }
        host.paths.push(Route { path: path.to_owned(), exact, target });
    }

    fn guard_all(&self, host: &mut Host, prefix: &str, rank: usize) {
        host.guards.extend(self.guard.clone().map(|guard| WideGuard {
            namespace: self.namespace.clone(),
            prefix: prefix.to_owned(),
            rank,
            guard,
        }));
    }

    /// A backend that is no Service is nothing that could be asked; with a guard it keeps its requests from other rules.
    fn target(&mut self, wanted: &IngressBackend) -> Option<Target> {
        let namespace = self.namespace.clone();
        let guard = self.guard.clone();
        let Some(wanted) = &wanted.service else {
            self.problems
                .push(Problem::new("UnsupportedBackend", "only Service backends are supported".to_owned()));
            return guard.is_some().then(|| Target {
                namespace,
                backend: Arc::default(),
                guard,
                tuning: None,
                pattern: None,
            });
        };
        let (service, slices) = (self.find)(&namespace, &wanted.name);
        let mut backend = Backend::of(&namespace, wanted, service.as_deref(), &slices);
        self.tuning.iter().for_each(|tuning| tuning.adjust(&mut backend));
        if !backend.has_port {
            let message = match service {
                Some(_) => format!("Service {} not found: it has no such TCP port", backend.name),
                None => format!("Service {namespace}/{} not found", wanted.name),
            };
            self.problems.push(Problem::new("ServiceNotFound", message));
        }
        Some(Target {
            namespace,
            backend: Arc::new(backend),
            guard,
            tuning: self.tuning.clone(),
            pattern: None,
        })
    }
}
