//! Applies the annotations that protect a whole host to its other Ingresses and to its Gateway routes.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;

use super::{HostRoutes, IngressRuleBackend, Routes};
use crate::annotations::access::{HostRestriction, IngressAccessRules};
use crate::annotations::canary::is_canary;
use crate::protocol::host::host_key;
use crate::resources::events::WarningEvent;
use crate::resources::ingress::{ingress_rules, rule_host};
use crate::routing::ownership::MergedIngressNamespaces;

/// A rule of an Ingress or of a route, to which restrictions may apply.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RuleScope<'r> {
    /// The rule's host, in the routing table's key format.
    host: &'r str,
    namespace: &'r str,
    /// The namespace of the Gateway, if the rule belongs to a route.
    gateway_namespace: Option<&'r str>,
    /// The access rules of the rule's own Ingress.
    own_guard: Option<&'r IngressAccessRules>,
}

impl<'r> RuleScope<'r> {
    pub(crate) fn of_route(host: &'r str, namespace: &'r str, gateway_namespace: &'r str) -> Self {
        Self { host, namespace, gateway_namespace: Some(gateway_namespace), own_guard: None }
    }

    fn of_ingress(host: &'r str, rule: &'r IngressRuleBackend) -> Self {
        Self { host, namespace: &rule.namespace, gateway_namespace: None, own_guard: rule.guard.as_deref() }
    }
}

impl Routes {
    /// Whether any Ingress restricts a host, or a wildcard that matches it.
    pub(crate) fn has_restrictions(&self, name: &str) -> bool {
        self.has_guards && self.hosts(name).any(|host| !host.restrictions.is_empty())
    }

    /// Selects the restrictions for a request to the host `name` that `rule` serves. Of the certificate checks, the
    /// rule's own applies or else the first.
    pub(crate) fn restrictions(&self, name: &str, rule: RuleScope<'_>) -> Vec<&HostRestriction> {
        if rule.own_guard.is_some_and(|guard| guard.deny_all) {
            return Vec::new();
        }

        // A wildcard's restrictions do not cover the rules of an exact host, which is a server of its own in nginx.
        let hosts = self.keyed_hosts(name).filter(|(key, _)| key.len() >= rule.host.len());
        let mut has_certificate_check = rule.own_guard.is_some_and(|guard| guard.client_auth.is_some());
        let mut applicable = Vec::new();
        for restriction in hosts.flat_map(|(_, host)| &host.restrictions) {
            let is_redundant = restriction.is_certificate_check && has_certificate_check;
            if !is_redundant && self.may_restrict(name, &restriction.guard.namespace, rule) {
                has_certificate_check |= restriction.is_certificate_check;
                applicable.push(restriction);
            }
        }
        applicable
    }

    /// Whether the restrictions of `namespace` apply to a rule of the host `name`.
    ///
    /// A namespace restricts only rules that it could also remove or shadow: its own, those attached to its Gateway,
    /// and those of the guests of a host that it owns. So no tenant gains a way to close another's paths.
    fn may_restrict(&self, name: &str, namespace: &str, rule: RuleScope<'_>) -> bool {
        self.controls(name, namespace, rule.namespace)
            || rule.gateway_namespace.is_some_and(|other| self.controls(name, namespace, other))
    }

    /// Whether `other` is `namespace` itself, or its guest on the host `name`.
    fn controls(&self, name: &str, namespace: &str, other: &str) -> bool {
        namespace == other || self.owners.shares(name, namespace, other)
    }

    /// Returns the host-wide access rules for the Ingress rule that matches a path.
    pub(super) fn host_guards(
        &self,
        namespaces: MergedIngressNamespaces<'_>,
        name: &str,
        path: &str,
    ) -> Vec<&Arc<IngressAccessRules>> {
        if !self.has_restrictions(name) {
            return Vec::new();
        }
        let Some(rule) = self.app_root_or_target(namespaces, name, path) else { return Vec::new() };

        // A rule does not store its host, which may be a wildcard, so that is found by the rule's address.
        let host = self.keyed_hosts(name).find(|(_, host)| host.rules().any(|own| std::ptr::eq(own, rule)));
        let rule_host = host.map_or("", |(key, _)| key.as_str());

        let scope = RuleScope::of_ingress(rule_host, rule);
        self.restrictions(name, scope).into_iter().map(|restriction| &restriction.guard).collect()
    }

    /// Whether another Ingress restricts a default backend on one of its hosts.
    pub(super) fn is_default_restricted(&self, default: &IngressRuleBackend) -> bool {
        self.hosts.iter().any(|(key, host)| {
            let is_default_here = host.defaults.iter().any(|own| Arc::ptr_eq(&own.backend, &default.backend));
            is_default_here && !self.restrictions(key, RuleScope::of_ingress(key, default)).is_empty()
        })
    }

    /// Adds a problem for each Ingress with a rule that another Ingress closes.
    pub(crate) fn report_closed_hosts(&self, ingresses: &[Arc<Ingress>], problems: &mut [Vec<WarningEvent>]) {
        for (ingress, problems) in ingresses.iter().zip(problems) {
            if is_canary(ingress) {
                continue;
            }

            for rule in ingress_rules(ingress) {
                let key = host_key(rule_host(rule));
                if let Some(host) = self.hosts.get(&key)
                    && let Some(target) = host.restricted_rule_of(ingress)
                    && let Some(event) = self.closed_host_event(RuleScope::of_ingress(&key, target))
                {
                    problems.push(event);
                }
            }
        }
    }

    /// Returns the routes that an Ingress closes on the shared address, with the reason.
    pub(crate) fn closed_routes(&self) -> Vec<(ObjectReference, WarningEvent)> {
        let mut closed = Vec::new();
        for claim in self.owners.claims() {
            let Some(route) = claim.claimant.route() else { continue };
            let namespace = route.namespace.as_deref().unwrap_or_default();
            let scope = RuleScope::of_route(&claim.name, namespace, &claim.claimant.namespace);
            if let Some(event) = self.closed_host_event(scope) {
                closed.push((route.clone(), event));
            }
        }
        closed
    }

    /// Returns the Event for a rule whose requests all fail because of a restriction of its host.
    fn closed_host_event(&self, rule: RuleScope<'_>) -> Option<WarningEvent> {
        let restrictions = self.restrictions(rule.host, rule);
        let cause = restrictions.into_iter().find(|restriction| restriction.guard.deny_all)?;

        let wildcard = if rule.host.starts_with('.') { "*" } else { "" };
        let message = format!(
            "only ACME challenges are served: {} of Ingress {}/{} protects the whole host \"{wildcard}{}\", and cannot \
             be enforced",
            cause.annotation, cause.guard.namespace, cause.ingress, rule.host
        );
        Some(WarningEvent::new("HostClosed", message))
    }
}

impl HostRoutes {
    fn rules(&self) -> impl Iterator<Item = &IngressRuleBackend> {
        self.paths.iter().map(|route| &route.target).chain(&self.defaults).chain(&self.app_roots)
    }

    /// Returns a rule of an Ingress that this host's restrictions can apply to. ACME challenges are exempt.
    fn restricted_rule_of(&self, ingress: &Ingress) -> Option<&IngressRuleBackend> {
        if self.restrictions.is_empty() {
            return None;
        }

        let namespace = ingress.namespace().unwrap_or_default();
        let name = ingress.name_any();
        self.rules()
            .find(|rule| *rule.namespace == *namespace && *rule.ingress == *name && !rule.is_challenge_rule)
    }
}
