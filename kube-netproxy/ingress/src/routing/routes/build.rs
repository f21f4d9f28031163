//! Builds routes from Ingresses, and collects the warnings to report as Events.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};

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
use crate::annotations::pattern::{PathRegexCache, common_match_prefix, regex_literal_prefix};
use crate::backends::lookups::ServiceLookups;
use crate::forwarding::client_limiter::ClientLimiterCache;
use crate::protocol::host::host_key;
use crate::resources::events::WarningEvent;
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
        let mut canaries = Canaries::new(ingresses, patterns);
        let mut added_rules = HashSet::new();
        let mut all = vec![Vec::new(); ingresses.len()];
        for (ingress, problems) in ingresses.iter().zip(&mut all).filter(|(ingress, _)| !is_canary(ingress)) {
            let limiter = parse_limits(ingress, problems).map(|limits| limiters.get(ingress, limits));
            let guard = access::build_guard(ingress, lookups, limiter, patterns, problems);
            let options = NginxOptions::from_annotations(ingress, problems).map(Arc::new);
            let client_auth = guard.as_ref().and_then(|guard| guard.client_auth.as_ref());
            routes.has_client_auth |= client_auth.is_some_and(ClientAuth::requests_certificate);
            let restriction = HostRestriction::from_annotations(ingress, lookups.client_ca, patterns);
            routes.has_guards |= guard.is_some() || restriction.is_some();
            routes.has_client_auth |= restriction.as_ref().is_some_and(|it| it.guard.client_auth.is_some());
            let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default().into();
            IngressRouteBuilder {
                ingress,
                namespace,
                name: ingress.metadata.name.as_deref().unwrap_or_default().into(),
                guard,
                restriction,
                options,
                patterns,
                lookups: &lookups.services,
                canaries: &mut canaries,
                added_rules: &mut added_rules,
                problems,
            }
            .add_to(&mut routes);
        }
        let mut canary_problems = canaries.into_problems();
        for (position, problems) in all.iter_mut().enumerate() {
            problems.extend(canary_problems.remove(&position).unwrap_or_default());
        }

        for host in routes.hosts.values_mut() {
            // The sort is stable, so for equal paths the older Ingress's rule stays first.
            host.paths.sort_by_key(|route| (Reverse(route.path.trim_end_matches('/').len()), !route.exact));
        }
        patterns.evict_unused();
        limiters.evict_unused();
        (routes, all)
    }
}

/// The parts in which a rule equals one that it shadows.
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
    added_rules: &'r mut HashSet<AddedRule<'i>>,
    problems: &'r mut Vec<WarningEvent>,
}

impl<'i> IngressRouteBuilder<'_, 'i> {
    fn add_to(mut self, routes: &mut Routes) {
        let Some(spec) = &self.ingress.spec else { return };
        let default = spec
            .default_backend
            .as_ref()
            .and_then(|backend| self.resolve_target(backend, RuleKey::DefaultBackend));
        let rules = spec.rules.as_deref().unwrap_or_default();
        if rules.is_empty() {
            routes.hosts.entry(String::new()).or_default().defaults.extend(default.clone());
        } else if !self.guard.as_ref().is_some_and(|guard| guard.is_restricted()) {
            // Access rules are written for the Ingress's hosts: with any other, `auth-url` could name any server.
            routes.fallbacks.extend(default.clone());
        }
        for rule in rules {
            let name = rule.host.as_deref().unwrap_or_default();
            let host = routes.hosts.entry(host_key(name)).or_default();
            host.defaults.extend(default.clone());
            host.restrictions.extend(self.restriction.clone());
            let paths = rule.http.as_ref().map(|http| http.paths.as_slice()).unwrap_or_default();
            // The access rules of an Ingress with a host but no paths apply to the paths of other Ingresses,
            // like those of the master in nginx's mergeable Ingresses.
            if paths.is_empty() && default.is_none() && !name.is_empty() {
                self.add_prefix_guard(host, "", usize::MAX);
            }
            paths.iter().for_each(|path| self.add_path(host, name, path));
        }
    }

    fn add_path(&mut self, host: &mut HostRoutes, name: &'i str, http_path: &'i HTTPIngressPath) {
        let Some(mut target) = self.resolve_target(&http_path.backend, RuleKey::new(name, http_path)) else {
            return;
        };
        let path = http_path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
        let exact = http_path.path_type == "Exact";
        // A rewrite could turn the token into a protected path of the backend.
        target.is_challenge_rule = acme::is_challenge_rule(path)
            && !target.options.as_ref().is_some_and(|options| options.rewrites());
        let is_regex = !exact && self.options.as_ref().is_some_and(|options| options.uses_regex());
        if is_regex && http_path.backend == IngressBackend::default() {
            // Only the stand-in for an oversized Ingress has empty backends. It has no room for a compiled regex, so
            // it closes all that the regex might match, up to rules of equal length with a trailing slash.
            self.add_prefix_guard(host, common_match_prefix(path), path.trim_end_matches('/').len() + 1);
        } else if is_regex {
            let compiled = self.patterns.get(path);
            target.pattern = compiled
                .map_err(|message| self.problems.push(WarningEvent::new("InvalidPath", message)))
                .ok();
        }
        // Apply the access rules to the regex's literal prefix, since the paths that the regex was meant to
        // match would otherwise fall through to a broader rule.
        if let Some(prefix) = regex_literal_prefix(path).filter(|_| !exact && target.pattern.is_none()) {
            self.add_prefix_guard(host, prefix, path.len());
        }
        // ingress-nginx matches an `ImplementationSpecific` path as a string prefix, so Ingress authors
        // expect `/admin` to protect `/admin.php`.
        let restricts = self.guard.as_ref().is_some_and(|guard| guard.is_restricted());
        if restricts
            && http_path.path_type == "ImplementationSpecific"
            && target.pattern.is_none()
            && !path.ends_with('/')
        {
            self.add_prefix_guard(host, path, path.len() - 1);
        }
        let is_new = self.added_rules.insert(AddedRule {
            host: host_key(name),
            path: path.trim_end_matches('/'),
            exact,
        });
        if self.guard.is_some() && !is_new {
            let message = format!(
                "{name}{path} is shadowed by an earlier rule, so this Ingress's annotations do not apply to it"
            );
            self.problems.push(WarningEvent::new("RuleConflict", message));
        }
        if target.options.as_ref().is_some_and(|options| options.has_app_root()) {
            host.app_roots.push(target.clone());
        }
        host.paths.push(PathRoute { path: path.to_owned(), exact, target });
    }

    fn add_prefix_guard(&self, host: &mut HostRoutes, prefix: &str, max_rule_len: usize) {
        host.guards.extend(self.guard.clone().map(|guard| PathPrefixAccessRules {
            namespace: self.namespace.clone(),
            prefix: prefix.to_owned(),
            max_rule_len,
            guard,
        }));
    }

    /// Resolves an Ingress backend. A backend that is not a Service is unsupported and skipped, unless its
    /// Ingress has access rules: then it stays, without endpoints, so that its requests do not fall through
    /// to other rules.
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
            return target.guard.is_some().then_some(target);
        };
        target.options = self.options.clone().filter(|_| !acme::is_solver_service(&reference.name));
        target.canary = self.canaries.for_rule(self.ingress, key, target.options.as_deref(), self.lookups);

        let mut resolver =
            ServiceResolver { namespace: &self.namespace, lookups: self.lookups, problems: self.problems };
        let mut backend = resolver.resolve(reference);
        target.options.iter().for_each(|options| options.configure_backend(&mut backend));
        if let Some(name) = target.options.as_ref().and_then(|options| options.default_backend.as_ref())
            && !backend.is_available()
        {
            backend = resolver.resolve_first_port(name);
        }
        Some(IngressRuleBackend { backend: Arc::new(backend), ..target })
    }
}
