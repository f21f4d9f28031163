//! Builds routes from Ingresses, and collects the warnings to report as Events.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressRule};

use super::canaries::{Canaries, RuleKey};
use super::resolve::ServiceResolver;
use super::{HostRoutes, IngressRuleBackend, PathPrefixAccessRules, PathRoute, Routes};
use crate::annotations::access::{
    self, BasicAuthUsersLookup, HostRestriction, IngressAccessRules, IngressReferenceLookups,
};
use crate::annotations::acme;
use crate::annotations::canary::is_canary;
use crate::annotations::client_auth::ClientAuth;
use crate::annotations::limits::parse_limits;
use crate::annotations::options::NginxOptions;
use crate::annotations::pattern::{PathRegex, PathRegexCache, common_match_prefix, regex_literal_prefix};
use crate::backends::lookups::ServiceLookups;
use crate::forwarding::client_limiter::ClientLimiterCache;
use crate::protocol::host::host_key;
use crate::resources::events::WarningEvent;
use crate::resources::ingress::{
    default_backend, ingress_namespace, ingress_rules, path_or_root, rule_host, rule_paths,
};
use crate::resources::service::ServiceWithSlices;
use crate::routing::ownership::{HostOwners, ingress_claims};

/// The parts of the routes that outlast a rebuild.
#[derive(Debug, Default)]
pub(crate) struct RouteCaches {
    patterns: PathRegexCache,
    limiters: ClientLimiterCache,
}

impl Routes {
    /// Builds the routes of the served Ingresses, and returns them with each Ingress's problems.
    pub(crate) fn build(
        ingresses: &[Arc<Ingress>],
        find: &dyn Fn(&str, &str) -> ServiceWithSlices,
        users: BasicAuthUsersLookup<'_>,
    ) -> (Self, Vec<Vec<WarningEvent>>) {
        let services = ServiceLookups { find, destinations: &Arc::default() };
        let lookups = IngressReferenceLookups { services, users, client_ca: &|_| None };
        let (routes, mut problems) = Self::build_with(ingresses, &lookups, &mut RouteCaches::default());

        let claims = ingresses.iter().flat_map(|ingress| ingress_claims(ingress)).collect();
        let owners = HostOwners::new(claims, Vec::new()).with_aliases(ingresses);
        let routes = routes.with_owners(Arc::new(owners));

        routes.report_closed_hosts(ingresses, &mut problems);
        (routes, problems)
    }

    /// Builds the Ingress routes, reusing what is in `caches`. A request is routed by the
    /// namespace that owns its host name, so nothing matches until [`with_owners`](Self::with_owners)
    /// supplies that ownership.
    pub(crate) fn build_with(
        ingresses: &[Arc<Ingress>],
        lookups: &IngressReferenceLookups<'_>,
        caches: &mut RouteCaches,
    ) -> (Self, Vec<Vec<WarningEvent>>) {
        let RouteCaches { patterns, limiters } = caches;
        let mut routes = Self::default();
        let mut added_rules = HashSet::new();
        let mut all_problems = vec![Vec::new(); ingresses.len()];

        // A canary may be newer than its main Ingress, so all are collected first.
        let mut canaries = Canaries::new(ingresses, patterns);

        for (ingress, problems) in ingresses.iter().zip(&mut all_problems) {
            if is_canary(ingress) {
                continue;
            }

            let limiter = parse_limits(ingress, problems).map(|limits| limiters.get(ingress, limits));
            let guard = access::build_guard(ingress, lookups, limiter, patterns, problems);
            let options = NginxOptions::from_annotations(ingress, problems).map(Arc::new);
            let restriction = HostRestriction::from_annotations(ingress, lookups.client_ca, patterns);

            let builder = IngressRouteBuilder {
                ingress,
                namespace: ingress_namespace(ingress).into(),
                name: ingress.metadata.name.as_deref().unwrap_or_default().into(),
                guard,
                restriction,
                options,
                patterns,
                lookups: &lookups.services,
                canaries: &mut canaries,
                added_rules: &mut added_rules,
                problems,
            };
            builder.add_to(&mut routes);
        }

        for (position, problems) in canaries.into_problems() {
            all_problems[position].extend(problems);
        }

        // The longest path comes first, and `Exact` before `Prefix`. The sort is stable, so for equal paths the older
        // Ingress's rule stays first.
        for host in routes.hosts.values_mut() {
            host.paths.sort_by_key(|route| (Reverse(route.path.trim_end_matches('/').len()), !route.exact));
        }

        patterns.evict_unused();
        limiters.evict_unused();
        (routes, all_problems)
    }
}

/// Whether a path belongs to the stand-in for an oversized Ingress. No other has an empty backend.
fn is_stand_in(http_path: &HTTPIngressPath) -> bool {
    http_path.backend == IngressBackend::default()
}

/// The identity of a path rule. A later rule with the same identity is shadowed.
#[derive(PartialEq, Eq, Hash)]
struct AddedRule<'i> {
    /// The host's key in the routing table.
    host: String,
    path: &'i str,
    exact: bool,
}

/// Adds the rules of one Ingress to the routes.
struct IngressRouteBuilder<'r, 'i> {
    ingress: &'i Ingress,
    namespace: Arc<str>,
    name: Arc<str>,
    guard: Option<Arc<IngressAccessRules>>,
    restriction: Option<HostRestriction>,
    options: Option<Arc<NginxOptions>>,
    patterns: &'r mut PathRegexCache,
    lookups: &'r ServiceLookups<'r>,
    canaries: &'r mut Canaries<'i>,
    /// The path rules of this and all older Ingresses.
    added_rules: &'r mut HashSet<AddedRule<'i>>,
    problems: &'r mut Vec<WarningEvent>,
}

impl<'i> IngressRouteBuilder<'_, 'i> {
    fn add_to(mut self, routes: &mut Routes) {
        routes.has_guards |= self.guard.is_some() || self.restriction.is_some();
        routes.has_client_auth |= self.needs_client_certificates();
        if self.ingress.spec.is_none() {
            return;
        }

        let default = match default_backend(self.ingress) {
            Some(backend) => self.resolve_target(backend, RuleKey::DefaultBackend),
            None => None,
        };
        let rules = ingress_rules(self.ingress);

        // A default backend also gets the requests for unknown hosts, unless its Ingress has both rules and access
        // rules. Those are written for the Ingress's hosts: with any other, `auth-url` could name any server.
        if let Some(default) = &default {
            if rules.is_empty() {
                routes.hosts.entry(String::new()).or_default().defaults.push(default.clone());
            } else if !self.is_restricted() {
                routes.fallbacks.push(default.clone());
            }
        }

        for rule in rules {
            self.add_rule(routes, rule, default.as_ref());
        }
    }

    fn add_rule(&mut self, routes: &mut Routes, rule: &'i IngressRule, default: Option<&IngressRuleBackend>) {
        let name = rule_host(rule);
        let host = routes.hosts.entry(host_key(name)).or_default();
        if let Some(default) = default {
            host.defaults.push(default.clone());
        }
        if let Some(restriction) = &self.restriction {
            host.restrictions.push(restriction.clone());
        }

        // The access rules of an Ingress with a host but no paths apply to the paths of other Ingresses,
        // like those of the master in nginx's mergeable Ingresses.
        let paths = rule_paths(rule);
        if paths.is_empty() && default.is_none() && !name.is_empty() {
            self.add_prefix_guard(host, "", usize::MAX);
        }

        for http_path in paths {
            self.add_path(host, name, http_path);
        }
    }

    fn add_path(&mut self, host: &mut HostRoutes, name: &'i str, http_path: &'i HTTPIngressPath) {
        let Some(mut target) = self.resolve_target(&http_path.backend, RuleKey::new(name, http_path)) else {
            return;
        };
        let path = path_or_root(http_path);
        let exact = http_path.path_type == "Exact";

        // A rewrite could turn the token into a protected path of the backend.
        target.is_challenge_rule = acme::is_challenge_rule(path)
            && !target.options.as_ref().is_some_and(|options| options.rewrites());

        let is_regex = !exact && self.options.as_ref().is_some_and(|options| options.uses_regex());
        if is_regex && is_stand_in(http_path) {
            // A stand-in has no room for a compiled regex, so it closes all that the regex might match, up to rules
            // of equal length with a trailing slash.
            let len_with_slash = path.trim_end_matches('/').len() + 1;
            self.add_prefix_guard(host, common_match_prefix(path), len_with_slash);
        } else if is_regex {
            target.pattern = self.compile_path(path);
        }

        if !exact && target.pattern.is_none() {
            self.guard_literal_path(host, http_path);
        }
        self.report_if_shadowed(name, http_path);

        if target.options.as_ref().is_some_and(|options| options.has_app_root()) {
            host.app_roots.push(target.clone());
        }
        host.paths.push(PathRoute { path: path.to_owned(), exact, target });
    }

    /// Compiles a path as a regular expression. An invalid one is reported, and then taken literally.
    fn compile_path(&mut self, path: &str) -> Option<PathRegex> {
        match self.patterns.get(path) {
            Ok(pattern) => Some(pattern),
            Err(error) => {
                self.problems.push(WarningEvent::new("InvalidPath", error.to_string()));
                None
            }
        }
    }

    /// Extends the access rules of a path that is routed as a literal prefix to the paths that it was meant to match.
    fn guard_literal_path(&self, host: &mut HostRoutes, http_path: &HTTPIngressPath) {
        let path = path_or_root(http_path);

        // If the path looks like a regex, the paths that it was meant to match would fall through to a broader rule.
        if let Some(prefix) = regex_literal_prefix(path) {
            self.add_prefix_guard(host, prefix, path.len());
        }

        // ingress-nginx matches an `ImplementationSpecific` path as a string prefix, so Ingress authors
        // expect `/admin` to protect `/admin.php`.
        if self.is_restricted() && http_path.path_type == "ImplementationSpecific" && !path.ends_with('/') {
            // Only the requests that fall through to a rule with a shorter path are covered.
            let max_rule_len = path.len() - 1;
            self.add_prefix_guard(host, path, max_rule_len);
        }
    }

    /// Records a path rule, and warns if an earlier one takes its requests without this Ingress's access rules.
    fn report_if_shadowed(&mut self, name: &str, http_path: &'i HTTPIngressPath) {
        let path = path_or_root(http_path);
        let is_new = self.added_rules.insert(AddedRule {
            host: host_key(name),
            path: path.trim_end_matches('/'),
            exact: http_path.path_type == "Exact",
        });

        if self.guard.is_some() && !is_new {
            let message = format!(
                "{name}{path} is shadowed by an earlier rule, so this Ingress's annotations do not apply to it"
            );
            self.problems.push(WarningEvent::new("RuleConflict", message));
        }
    }

    /// Applies the Ingress's access rules, if it has any, to the paths that start with `prefix`.
    fn add_prefix_guard(&self, host: &mut HostRoutes, prefix: &str, max_rule_len: usize) {
        let Some(guard) = &self.guard else { return };
        host.guards.push(PathPrefixAccessRules {
            namespace: self.namespace.clone(),
            prefix: prefix.to_owned(),
            max_rule_len,
            guard: guard.clone(),
        });
    }

    /// Resolves an Ingress backend. Returns `None` if its rule is to be skipped.
    fn resolve_target(&mut self, reference: &IngressBackend, key: RuleKey<'i>) -> Option<IngressRuleBackend> {
        let mut target = IngressRuleBackend {
            namespace: self.namespace.clone(),
            ingress: self.name.clone(),
            backend: Arc::default(),
            canary: None,
            is_challenge_rule: false,
            guard: self.guard.clone(),
            options: None,
            pattern: None,
        };

        let Some(reference) = &reference.service else {
            self.problems.push(WarningEvent::unsupported_backend());
            // With access rules the rule stays, without endpoints, so that its requests do not fall through to others.
            return if self.guard.is_some() { Some(target) } else { None };
        };

        // cert-manager adds its solver to an existing Ingress, whose annotations are not meant for it.
        if !acme::is_solver_service(&reference.name) {
            target.options.clone_from(&self.options);
        }
        target.canary = self.canaries.for_rule(self.ingress, key, target.options.as_deref(), self.lookups);

        let mut resolver =
            ServiceResolver { namespace: &self.namespace, lookups: self.lookups, problems: self.problems };
        let mut backend = resolver.resolve(reference);
        if let Some(options) = &target.options {
            options.configure_backend(&mut backend);
            if let Some(name) = &options.default_backend
                && !backend.is_available()
            {
                backend = resolver.resolve_first_port(name);
            }
        }

        target.backend = Arc::new(backend);
        Some(target)
    }

    fn is_restricted(&self) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.is_restricted())
    }

    fn needs_client_certificates(&self) -> bool {
        let own_check = self.guard.as_ref().and_then(|guard| guard.client_auth.as_ref());
        own_check.is_some_and(ClientAuth::requests_certificate)
            || self.restriction.as_ref().is_some_and(|restriction| restriction.guard.client_auth.is_some())
    }
}
