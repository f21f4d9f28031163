//! Finds the Ingress or Gateway rule for a request.

use std::sync::Arc;

use super::gateway::{GatewayRoutingTables, RequestAttributes, RouteRule};
use super::ownership::{AliasKind, NamespaceRouteSet};
use super::routes::{IngressRuleBackend, Routes, RuleScope, push_unique};
use crate::annotations::access::{IngressAccessRules, ServedHost};
use crate::protocol::listener_key::ListenerKey;
use crate::protocol::request_target::RequestTarget;

/// The Gateway rule or Ingress target that matches a request.
pub(crate) enum RouteMatch {
    Gateway(GatewayMatch),
    Ingress(IngressMatch),
    /// A redirect to this host (`from-to-www-redirect`).
    Redirect(Arc<str>),
}

/// A route's rule, with the restrictions that Ingresses put on its host.
pub(crate) struct GatewayMatch {
    pub(crate) rule: Arc<RouteRule>,
    pub(crate) guards: Vec<Arc<IngressAccessRules>>,
}

/// An Ingress rule, with all access rules that the request must pass.
pub(crate) struct IngressMatch {
    pub(crate) target: IngressRuleBackend,
    pub(crate) guards: Vec<Arc<IngressAccessRules>>,
    /// The rule's host, if the request names an alias of it.
    aliased_host: Option<Arc<str>>,
    /// Whether the host has TLS. It is looked up only if there are access rules.
    has_tls: bool,
}

impl RouteMatch {
    /// Finds the route for a request. On a Gateway's dedicated address only its own routes apply; on the
    /// shared address the routes of the namespace that owns the host name come first.
    pub(crate) fn find(
        gateways: &GatewayRoutingTables,
        ingresses: &Routes,
        listener_key: &ListenerKey,
        attributes: &RequestAttributes<'_>,
    ) -> Option<Self> {
        if let Some(gateway) = &listener_key.gateway {
            let rule = gateways.find(listener_key, &gateway.namespace, attributes)?;
            return Some(Self::Gateway(GatewayMatch { rule, guards: Vec::new() }));
        }

        let Some(alias) = ingresses.alias(attributes.host) else {
            return Self::find_shared(gateways, ingresses, listener_key, attributes);
        };
        if alias.kind == AliasKind::Redirect {
            return Some(Self::Redirect(alias.host.clone()));
        }

        // A Gateway's routes keep their precedence, but are served only under the names that it allows.
        let attributes = RequestAttributes { host: &alias.host, ..*attributes };
        match Self::find_shared(gateways, ingresses, listener_key, &attributes)? {
            Self::Ingress(matched) => {
                Some(Self::Ingress(IngressMatch { aliased_host: Some(alias.host.clone()), ..matched }))
            }
            Self::Gateway(_) | Self::Redirect(_) => None,
        }
    }

    /// Finds the route for a request on a shared socket, trying the namespaces that claim its host in order.
    fn find_shared(
        gateways: &GatewayRoutingTables,
        ingresses: &Routes,
        listener_key: &ListenerKey,
        attributes: &RequestAttributes<'_>,
    ) -> Option<Self> {
        let RequestAttributes { host, path, .. } = *attributes;

        for candidate in ingresses.candidates(host) {
            match candidate {
                NamespaceRouteSet::Gateways(namespace) => {
                    let Some(rule) = gateways.find(listener_key, namespace, attributes) else { continue };

                    // An Ingress that restricts the whole host also protects the host's routes.
                    let mut guards = Vec::new();
                    if ingresses.has_restrictions(host)
                        && let Some(hostname) = gateways.hostname_of(listener_key, namespace, host, &rule)
                    {
                        let scope = RuleScope::of_route(hostname, &rule.namespace, namespace);
                        for restriction in ingresses.restrictions(host, scope) {
                            guards.push(restriction.guard.clone());
                        }
                    }
                    return Some(Self::Gateway(GatewayMatch { rule, guards }));
                }
                NamespaceRouteSet::Ingresses(namespaces) => {
                    let Some(target) = ingresses.app_root_or_target(namespaces, host, path) else { continue };
                    return Some(Self::Ingress(IngressMatch::new(ingresses, target, host, path)));
                }
            }
        }

        let fallback = ingresses.fallback(host)?;
        Some(Self::Ingress(IngressMatch::new(ingresses, fallback, host, path)))
    }
}

impl IngressMatch {
    fn new(ingresses: &Routes, target: &IngressRuleBackend, host: &str, path: &str) -> Self {
        // The target's own access rules are missing if it is a fallback, whose host the request does not name.
        let mut guards = ingresses.guards(host, path);
        if let Some(own) = &target.guard {
            push_unique(&mut guards, own);
        }

        let has_tls = !guards.is_empty() && ingresses.has_tls(host);
        Self { target: target.clone(), guards, aliased_host: None, has_tls }
    }

    /// Whether the request can go straight to the rule's backend.
    pub(crate) fn is_plain(&self) -> bool {
        self.guards.is_empty() && self.target.options.is_none() && self.target.canary.is_none()
    }

    /// Returns the host that the access rules were written for.
    pub(crate) fn host<'m>(&'m self, requested: &'m RequestTarget) -> ServedHost<'m> {
        let name = self.aliased_host.as_deref().unwrap_or(requested.authority.host());
        ServedHost { name, has_tls: self.has_tls }
    }
}
