//! Routes Ingress requests to backends by host and path.

mod build;
mod canaries;
mod certificate_request;
mod host_restrictions;
mod resolve;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

use super::ownership::{AliasKind, HostAlias, HostOwners, MergedIngressNamespaces, NamespaceRouteSet};
use crate::annotations::access::{HostRestriction, IngressAccessRules};
use crate::annotations::canary::CanaryBackend;
use crate::annotations::options::{MatchedRule, NginxOptions};
use crate::annotations::pattern::PathRegex;
use crate::backends::backend::Backend;
use crate::config::Config;
use crate::protocol::host::normalize_host;
use crate::protocol::path::path_interpretations;
use crate::resources::ingress_class::served_ingresses;
use crate::resources::service::ServiceWithSlices;
pub(crate) use build::RouteCaches;
pub(crate) use host_restrictions::RuleScope;

/// The routes of all Ingresses that this proxy serves.
///
/// - An Ingress is served if its class names [`Config::controller`]; one without a class only with
///   [`Config::classless`].
/// - An exact host takes precedence over a wildcard (`*.example.com`, matching one label), and a wildcard over a rule
///   without a host. Then the longest path wins, and `Exact` wins over `Prefix`. `ImplementationSpecific` is treated as
///   `Prefix`. If two Ingresses have the same rule, the older one wins.
/// - A canary Ingress has no routes of its own, and a `server-alias` has those of its host.
#[derive(Debug, Default)]
pub struct Routes {
    /// Routes by host. A wildcard is keyed without its `*`, and rules without a host by the empty string.
    hosts: HashMap<String, HostRoutes>,
    owners: Arc<HostOwners>,
    /// Whether any Ingress has access rules. If none has, requests skip the search for them.
    has_guards: bool,
    /// Whether any Ingress needs client certificates.
    has_client_auth: bool,
    /// The default backends of the unrestricted Ingresses that also have rules, oldest first.
    fallbacks: Vec<IngressRuleBackend>,
    /// A backend without endpoints, returned for paths with access restrictions.
    empty_backend: Arc<Backend>,
}

// The locks inside `Routes` only protect caches of verified passwords and request counts, which remain valid after a panic.
impl std::panic::UnwindSafe for Routes {}
impl std::panic::RefUnwindSafe for Routes {}

#[derive(Debug, Default)]
struct HostRoutes {
    /// The path rules, highest precedence first.
    paths: Vec<PathRoute>,
    /// The default backends, oldest Ingress first.
    defaults: Vec<IngressRuleBackend>,
    /// The rules with `app-root`, oldest Ingress first.
    app_roots: Vec<IngressRuleBackend>,
    guards: Vec<PathPrefixAccessRules>,
    /// The restrictions of the whole host, oldest Ingress first.
    restrictions: Vec<HostRestriction>,
}

/// An Ingress's access rules that apply to all paths with a given string prefix.
#[derive(Debug)]
struct PathPrefixAccessRules {
    namespace: Arc<str>,
    prefix: String,
    /// The access rules apply only if the path of the Ingress rule that matches the request is at most this long.
    max_rule_len: usize,
    guard: Arc<IngressAccessRules>,
}

/// The backend of a path rule or a default backend, with the settings from its Ingress's annotations.
#[derive(Debug, Clone)]
pub(crate) struct IngressRuleBackend {
    pub(crate) namespace: Arc<str>,
    /// The name of the rule's Ingress.
    ingress: Arc<str>,
    pub(crate) backend: Arc<Backend>,
    pub(crate) canary: Option<Arc<CanaryBackend>>,
    /// Whether the rule passes ACME challenges to its backend unchanged.
    pub(crate) is_challenge_rule: bool,
    pub(crate) guard: Option<Arc<IngressAccessRules>>,
    pub(crate) options: Option<Arc<NginxOptions>>,
    /// The rule's compiled path, if it is a regular expression.
    pub(crate) pattern: Option<PathRegex>,
}

#[derive(Debug)]
struct PathRoute {
    path: String,
    exact: bool,
    target: IngressRuleBackend,
}

impl IngressRuleBackend {
    pub(crate) fn as_matched(&self) -> MatchedRule<'_> {
        MatchedRule { backend: &self.backend, canary: self.canary.as_deref(), pattern: self.pattern.as_ref() }
    }
}

impl PathRoute {
    fn matches(&self, path: &str) -> bool {
        if self.exact {
            return path == self.path;
        }
        if let Some(pattern) = &self.target.pattern {
            return pattern.is_match(path.as_bytes());
        }
        // Match by whole segments: `/a` matches `/a` and `/a/b`, but not `/ab`. A trailing slash is ignored.
        let prefix = self.path.trim_end_matches('/');
        path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

type ServiceAndSlices = (Option<Arc<Service>>, Vec<Arc<EndpointSlice>>);

impl Routes {
    /// Builds the routes of the Ingresses whose class is served. `find` looks up a Service and its EndpointSlices,
    /// by namespace and name.
    #[must_use]
    pub fn new(
        ingresses: &[Arc<Ingress>],
        classes: &[Arc<IngressClass>],
        config: &Config,
        find: &dyn Fn(&str, &str) -> ServiceAndSlices,
    ) -> Self {
        let served = served_ingresses(ingresses, classes, config);
        let find_service = |namespace: &str, name: &str| {
            let (service, slices) = find(namespace, name);
            ServiceWithSlices { service, slices }
        };
        let (routes, _problems) = Self::build(&served, &find_service, &|_, _| None);
        routes
    }

    /// Returns the backend for a host (with or without a port) and a path. If the Ingress's annotations restrict
    /// access, the backend has no endpoints: only [`IngressProxy`](crate::IngressProxy) can authorize the client.
    /// It is never a canary's.
    #[must_use]
    pub fn find(&self, host: &str, path: &str) -> Option<&Arc<Backend>> {
        let host = normalize_host(host);
        let host = match self.alias(&host) {
            Some(alias) if alias.kind == AliasKind::Redirect => return None,
            Some(alias) => Cow::Borrowed(&*alias.host),
            None => host,
        };

        let target = self
            .ingress_groups(&host)
            .find_map(|namespaces| self.target(namespaces, &host, path))
            .or_else(|| self.fallback(&host))?;

        let is_restricted = self.guards(&host, path).iter().any(|guard| guard.is_restricted());
        Some(if is_restricted { &self.empty_backend } else { &target.backend })
    }

    pub(crate) fn alias(&self, host: &str) -> Option<&HostAlias> {
        self.owners.alias(host)
    }

    /// Returns the backend for a request that nothing else matches, unless some object names its host.
    pub(crate) fn fallback(&self, host: &str) -> Option<&IngressRuleBackend> {
        let fallback = self.fallbacks.first()?;
        if self.owners.is_named(host) {
            return None;
        }
        Some(fallback)
    }

    /// Sets which namespace owns each host name, as resolved across all Ingresses and Gateways.
    pub(crate) fn with_owners(mut self, owners: Arc<HostOwners>) -> Self {
        self.owners = owners;

        // A request for an unknown host would reach such a backend without the checks of its own hosts.
        let restricted =
            self.fallbacks.iter().take_while(|default| self.is_default_restricted(default)).count();
        self.fallbacks.drain(..restricted);
        self
    }

    /// Whether a host is meant to be served over HTTPS.
    pub(crate) fn has_tls(&self, host: &str) -> bool {
        self.owners.has_tls(host)
    }

    /// Returns the sets of Ingress or Gateway rules that may handle requests for a host, in the order in
    /// which they are tried.
    pub(crate) fn candidates<'r>(&'r self, host: &'r str) -> impl Iterator<Item = NamespaceRouteSet<'r>> {
        self.owners.candidates(host)
    }

    /// Returns the access rules that a request must pass. The namespaces that claim its host are tried in
    /// order; the rules of the first whose Ingress matches and of all earlier namespaces apply, but not those
    /// of later ones.
    pub(crate) fn guards(&self, host: &str, path: &str) -> Vec<Arc<IngressAccessRules>> {
        let mut guards = Vec::new();
        if !self.has_guards {
            return guards;
        }

        // A backend may normalize the path, so the access rules of all its interpretations apply too.
        let interpretations = path_interpretations(path);
        for namespaces in self.ingress_groups(host) {
            for spelling in interpretations.iter().map(String::as_str).chain([path]) {
                for guard in self.path_guards(namespaces, host, spelling) {
                    push_unique(&mut guards, guard);
                }
            }

            let app_root = self.app_root(namespaces, host, path);
            if let Some(rule) = app_root
                && let Some(guard) = &rule.guard
            {
                push_unique(&mut guards, guard);
            }

            if app_root.is_some() || self.target(namespaces, host, path).is_some() {
                break;
            }
        }
        guards
    }

    /// Returns the access rules of the Ingress rule that matches a path, plus those that cover the path by
    /// string prefix. The latter do not apply if the matching rule has a more specific host or a longer path.
    fn path_guards(
        &self,
        namespaces: MergedIngressNamespaces<'_>,
        name: &str,
        path: &str,
    ) -> Vec<&Arc<IngressAccessRules>> {
        let mut guards = Vec::new();
        for host in self.hosts(name) {
            let matched = host.route(namespaces, path);
            for prefix_guard in &host.guards {
                if prefix_guard.covers(path, matched) && namespaces.contains(&prefix_guard.namespace) {
                    guards.push(&prefix_guard.guard);
                }
            }
            if matched.is_some() {
                break;
            }
        }

        if let Some(target) = self.target(namespaces, name, path)
            && let Some(guard) = &target.guard
        {
            guards.push(guard);
        }
        guards.extend(self.host_guards(namespaces, name, path));
        guards
    }

    /// Returns the [candidates](Self::candidates) for a host that are Ingresses.
    fn ingress_groups<'r>(&'r self, host: &'r str) -> impl Iterator<Item = MergedIngressNamespaces<'r>> {
        self.candidates(host).filter_map(|candidate| match candidate {
            NamespaceRouteSet::Ingresses(namespaces) => Some(namespaces),
            NamespaceRouteSet::Gateways(_) => None,
        })
    }

    fn hosts<'r>(&'r self, host: &str) -> impl Iterator<Item = &'r HostRoutes> {
        self.keyed_hosts(host).map(|(_, routes)| routes)
    }

    /// Returns the routes of a host, of its wildcard and of the rules without a host, each with its key.
    fn keyed_hosts<'r>(&'r self, host: &str) -> impl Iterator<Item = (&'r String, &'r HostRoutes)> {
        let wildcard = host.find('.').filter(|dot| *dot > 0).and_then(|dot| host.get(dot..));
        [Some(host), wildcard, Some("")].into_iter().filter_map(|name| self.hosts.get_key_value(name?))
    }

    /// Returns the rule that serves a request, among the Ingresses of `namespaces`.
    pub(crate) fn app_root_or_target(
        &self,
        namespaces: MergedIngressNamespaces<'_>,
        host: &str,
        path: &str,
    ) -> Option<&IngressRuleBackend> {
        self.app_root(namespaces, host, path).or_else(|| self.target(namespaces, host, path))
    }

    /// Returns the rule whose `app-root` redirects a request for `/`. As in ingress-nginx, it applies whatever
    /// its own path is, and precedes the other rules of its host.
    fn app_root(
        &self,
        namespaces: MergedIngressNamespaces<'_>,
        host: &str,
        path: &str,
    ) -> Option<&IngressRuleBackend> {
        if path != "/" {
            return None;
        }

        for routes in self.hosts(host) {
            if let Some(rule) = first_of(&routes.app_roots, namespaces) {
                return Some(rule);
            }

            // A host that serves `/` itself hides the `app-root` of less specific hosts.
            if first_of(&routes.defaults, namespaces).is_some() || routes.route(namespaces, path).is_some() {
                return None;
            }
        }
        None
    }

    /// Returns the rule or default backend that matches a request, among the Ingresses of `namespaces`.
    fn target(
        &self,
        namespaces: MergedIngressNamespaces<'_>,
        host: &str,
        path: &str,
    ) -> Option<&IngressRuleBackend> {
        if let Some(route) = self.hosts(host).find_map(|routes| routes.route(namespaces, path)) {
            return Some(&route.target);
        }
        self.hosts(host).find_map(|routes| first_of(&routes.defaults, namespaces))
    }
}

impl HostRoutes {
    fn route(&self, namespaces: MergedIngressNamespaces<'_>, path: &str) -> Option<&PathRoute> {
        // The namespace comes first, so that no request pays for the regular expressions of another.
        self.paths.iter().find(|route| namespaces.contains(&route.target.namespace) && route.matches(path))
    }
}

impl PathPrefixAccessRules {
    /// Whether these access rules apply to a path, given the rule of the same host that matches it.
    fn covers(&self, path: &str, matched: Option<&PathRoute>) -> bool {
        let has_prefix =
            path.get(..self.prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(&self.prefix));
        has_prefix && matched.is_none_or(|route| route.path.len() <= self.max_rule_len)
    }
}

/// Returns the first of `rules` that belongs to one of `namespaces`.
fn first_of<'r>(
    rules: &'r [IngressRuleBackend],
    namespaces: MergedIngressNamespaces<'_>,
) -> Option<&'r IngressRuleBackend> {
    rules.iter().find(|rule| namespaces.contains(&rule.namespace))
}

/// Adds the access rules of an Ingress unless they are listed already, so that a request is checked once for each.
pub(super) fn push_unique(guards: &mut Vec<Arc<IngressAccessRules>>, guard: &Arc<IngressAccessRules>) {
    if !guards.iter().any(|listed| Arc::ptr_eq(listed, guard)) {
        guards.push(guard.clone());
    }
}
