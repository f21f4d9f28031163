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
    has_guards: bool,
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

impl Routes {
    /// Builds the routes of the Ingresses whose class is served. `find` looks up a Service and its EndpointSlices,
    /// by namespace and name.
    #[must_use]
    pub fn new(
        ingresses: &[Arc<Ingress>],
        classes: &[Arc<IngressClass>],
        config: &Config,
        find: &dyn Fn(&str, &str) -> ServiceWithSlices,
    ) -> Self {
        Self::build(&served_ingresses(ingresses, classes, config), find, &|_, _| None).0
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
        let is_restricted = self.guards(&host, path).iter().any(|guard| guard.is_restricted());
        let target = self.ingress_groups(&host).find_map(|namespaces| self.target(namespaces, &host, path));
        let target = target.or_else(|| self.fallback(&host))?;
        Some(if is_restricted { &self.empty_backend } else { &target.backend })
    }

    pub(crate) fn alias(&self, host: &str) -> Option<&HostAlias> {
        self.owners.alias(host)
    }

    /// Returns the backend for a request that nothing else matches, unless some object names its host.
    pub(crate) fn fallback(&self, host: &str) -> Option<&IngressRuleBackend> {
        self.fallbacks.first().filter(|_| !self.owners.is_named(host))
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
        let mut guards: Vec<Arc<IngressAccessRules>> = Vec::new();
        if !self.has_guards {
            return guards;
        }
        let interpretations = path_interpretations(path);
        for namespaces in self.ingress_groups(host) {
            let paths = interpretations.iter().map(String::as_str).chain([path]);
            let app_root = self.app_root(namespaces, host, path);
            let path_guards = paths.flat_map(|path| self.path_guards(namespaces, host, path));
            for guard in path_guards.chain(app_root.and_then(|rule| rule.guard.as_ref())) {
                if !guards.iter().any(|existing| Arc::ptr_eq(existing, guard)) {
                    guards.push(guard.clone());
                }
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
        let has_prefix =
            |prefix: &str| path.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
        let mut guards = Vec::new();
        for host in self.hosts(name) {
            let matched_len = host.route(namespaces, path).map(|route| route.path.len());
            let applicable = host.guards.iter().filter(|prefix_guard| {
                has_prefix(&prefix_guard.prefix) && matched_len <= Some(prefix_guard.max_rule_len)
            });
            guards.extend(
                applicable
                    .filter(|prefix_guard| namespaces.contains(&prefix_guard.namespace))
                    .map(|prefix_guard| &prefix_guard.guard),
            );
            if matched_len.is_some() {
                break;
            }
        }
        guards.extend(self.target(namespaces, name, path).and_then(|target| target.guard.as_ref()));
        guards.extend(self.host_guards(namespaces, name, path));
        guards
    }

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

    /// Returns the rule whose `app-root` redirects a request for `/`. As in ingress-nginx, it applies whatever
    /// its own path is, and precedes the other rules of its host.
    pub(crate) fn app_root(
        &self,
        namespaces: MergedIngressNamespaces<'_>,
        host: &str,
        path: &str,
    ) -> Option<&IngressRuleBackend> {
        if path != "/" {
            return None;
        }

        let applies = |rule: &IngressRuleBackend| namespaces.contains(&rule.namespace);
        let most_specific = self.hosts(host).find(|host| {
            host.app_roots.iter().chain(&host.defaults).any(applies) || host.route(namespaces, path).is_some()
        })?;
        most_specific.app_roots.iter().find(|rule| applies(rule))
    }

    /// Returns the rule or default backend that matches a request, among the Ingresses of `namespaces`.
    pub(crate) fn target(
        &self,
        namespaces: MergedIngressNamespaces<'_>,
        host: &str,
        path: &str,
    ) -> Option<&IngressRuleBackend> {
        let route = self.hosts(host).find_map(|host| host.route(namespaces, path));
        let mut defaults = self.hosts(host).flat_map(|host| &host.defaults);
        route
            .map(|route| &route.target)
            .or_else(|| defaults.find(|target| namespaces.contains(&target.namespace)))
    }
}

impl HostRoutes {
    fn route(&self, namespaces: MergedIngressNamespaces<'_>, path: &str) -> Option<&PathRoute> {
        // The namespace comes first, so that no request pays for the regular expressions of another.
        self.paths.iter().find(|route| namespaces.contains(&route.target.namespace) && route.matches(path))
    }
}
