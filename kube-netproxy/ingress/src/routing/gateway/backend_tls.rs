//! BackendTLSPolicies: which one applies to a port of a Service, and their status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube_ctrl_informer::Key;
use serde_json::json;

use super::input::GatewayReconcileInput;
use super::status::{Condition, ControllerEntries, StatusUpdate};
use crate::backends::backend::Backend;
use crate::backends::validation::{CaBundle, ServerValidation, TrustedCas};
use crate::resources::gateway_api::{
    BackendTlsPolicy, BackendTlsPolicySpec, GROUP, GatewayApiSpec, GatewayObjectReference, GatewaySpec,
};

const MAX_ANCESTORS: usize = 16;

/// A Service, and the name of one of its ports or `None` for all.
type Target<'a> = (Key, Option<&'a str>);

/// All BackendTLSPolicies, oldest first.
pub(super) struct BackendTlsPolicies<'a> {
    policies: Vec<ResolvedPolicy<'a>>,
    /// The index of the policy that takes precedence for each target.
    winners: BTreeMap<Target<'a>, usize>,
    /// The Gateways whose routes use each Service.
    gateways: BTreeMap<Key, BTreeSet<Key>>,
}

struct ResolvedPolicy<'a> {
    object: &'a BackendTlsPolicy,
    /// An invalid policy trusts no certificate, so that its backends are not reached without TLS.
    validation: Arc<ServerValidation>,
    refusal: Option<Condition>,
    resolved: Condition,
}

impl<'a> BackendTlsPolicies<'a> {
    pub(super) fn new(input: &'a GatewayReconcileInput<'_>) -> Self {
        let mut policies: Vec<_> =
            input.tls_policies.iter().map(|policy| ResolvedPolicy::new(policy, input)).collect();
        policies.sort_by_key(|policy| {
            (policy.object.metadata.creation_timestamp.clone(), policy.object.metadata.name.clone())
        });
        let mut winners = BTreeMap::new();
        for (index, policy) in policies.iter().enumerate() {
            targets(policy.object).for_each(|target| _ = winners.entry(target).or_insert(index));
        }
        Self { policies, winners, gateways: BTreeMap::new() }
    }

    /// Makes a backend use TLS if a policy targets its port, or else its whole Service.
    pub(super) fn apply(&self, service: &Key, port_name: Option<&str>, backend: &mut Backend) {
        let winner = [port_name, None]
            .into_iter()
            .find_map(|section| self.winners.get(&(service.clone(), section)).copied());
        if let Some(policy) = winner.map(|index| &self.policies[index]) {
            backend.tls = Some(policy.object.spec.validation.hostname.as_str().into());
            backend.validation = Some(policy.validation.clone());
        }
    }

    /// Records that a route of `gateway` uses `services`, which makes the Gateway an ancestor of their policies.
    pub(super) fn add_ancestor(&mut self, gateway: &Key, services: &BTreeSet<Key>) {
        for service in services.iter().filter(|_| !self.policies.is_empty()) {
            self.gateways.entry(service.clone()).or_default().insert(gateway.clone());
        }
    }

    pub(super) fn statuses(&self, input: &GatewayReconcileInput<'_>) -> Vec<StatusUpdate> {
        (0..self.policies.len()).filter_map(|index| self.status(index, input)).collect()
    }

    fn status(&self, index: usize, input: &GatewayReconcileInput<'_>) -> Option<StatusUpdate> {
        let ResolvedPolicy { object, refusal, resolved, .. } = &self.policies[index];
        let accepted = targets(object).find_map(|target| self.target_refusal(index, &target, input));
        let accepted =
            accepted.or_else(|| refusal.clone()).unwrap_or_else(|| Condition::new_true("Accepted"));
        let conditions = [accepted, resolved.clone()];
        let gateways: BTreeSet<_> =
            targets(object).filter_map(|(service, _)| self.gateways.get(&service)).flatten().collect();
        let context = input.condition_context(object.metadata.generation);
        let mut ancestors =
            ControllerEntries::new(&object.status["ancestors"], "ancestorRef", input.controller, context);
        for Key { namespace, name } in gateways {
            let reference =
                json!({"group": GROUP, "kind": GatewaySpec::KIND, "namespace": namespace, "name": name});
            ancestors.push(&reference, &conditions);
        }
        let status = json!({"ancestors": ancestors.finish(MAX_ANCESTORS)?});
        StatusUpdate::new::<BackendTlsPolicySpec>(&object.metadata, &object.status, status)
    }

    fn target_refusal(
        &self,
        index: usize,
        target: &Target<'a>,
        input: &GatewayReconcileInput<'_>,
    ) -> Option<Condition> {
        let (key, section) = target;
        if let Some(winner) = self.winners.get(target).filter(|winner| **winner != index) {
            let winner = Key::from(&self.policies[*winner].object.metadata);
            let message = format!("BackendTLSPolicy {winner} takes precedence for Service {key}");
            return Some(Condition::new_false("Accepted", "Conflicted", message));
        }
        let section = (*section)?;
        let service = (input.find)(&key.namespace, &key.name).0?;
        let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        let exists = ports.any(|port| port.name.as_deref() == Some(section));
        (!exists).then(|| {
            Condition::new_false("Accepted", "TargetNotFound", format!("Service {key} has no port {section}"))
        })
    }
}

impl<'a> ResolvedPolicy<'a> {
    fn new(object: &'a BackendTlsPolicy, input: &GatewayReconcileInput<'_>) -> Self {
        let spec = &object.spec.validation;
        let mut bundles = Vec::new();
        let mut unresolved = None;
        for reference in &spec.ca_certificate_refs {
            match resolve_ca(object, reference, input) {
                Ok(bundle) => bundles.push(bundle),
                Err(condition) => _ = unresolved.get_or_insert(condition),
            }
        }
        let refuse = |reason, message: &str| Err(Condition::new_false("Accepted", reason, message));
        let trusted = match spec.well_known_ca_certificates.as_deref() {
            _ if !object.spec.options.is_empty() => refuse("Invalid", "options are not supported"),
            Some("System") => Ok(TrustedCas::System),
            Some(_) => refuse("Invalid", "the only supported wellKnownCACertificates is System"),
            None if bundles.is_empty() => refuse("NoValidCACertificate", "no caCertificateRef is valid"),
            None => Ok(TrustedCas::Bundles(bundles)),
        };
        let refusal = trusted.as_ref().err().cloned();
        let trusted = trusted.unwrap_or(TrustedCas::Bundles(Vec::new()));
        Self {
            object,
            validation: Arc::new(ServerValidation { trusted, names: spec.subject_alt_names.clone() }),
            refusal,
            resolved: unresolved.unwrap_or_else(|| Condition::new_true("ResolvedRefs")),
        }
    }
}

/// Returns the ConfigMaps from which a policy takes its CA certificates.
pub(crate) fn ca_config_maps(policy: &BackendTlsPolicy) -> impl Iterator<Item = Key> {
    let references = policy.spec.validation.ca_certificate_refs.iter();
    references.filter_map(|reference| local_key(policy, reference, "ConfigMap"))
}

fn targets(policy: &BackendTlsPolicy) -> impl Iterator<Item = Target<'_>> {
    let references = policy.spec.target_refs.iter();
    references.filter_map(|target| {
        Some((local_key(policy, &target.object, "Service")?, target.section_name.as_deref()))
    })
}

/// Returns the key of a referenced object in the policy's namespace, if it has this kind of the core group.
fn local_key(policy: &BackendTlsPolicy, reference: &GatewayObjectReference, kind: &str) -> Option<Key> {
    let is_kind =
        reference.group.as_deref().unwrap_or_default().is_empty() && reference.kind.as_deref() == Some(kind);
    is_kind.then(|| Key::new(policy.metadata.namespace.as_deref().unwrap_or_default(), &reference.name))
}

fn resolve_ca(
    policy: &BackendTlsPolicy,
    reference: &GatewayObjectReference,
    input: &GatewayReconcileInput<'_>,
) -> Result<CaBundle, Condition> {
    let unresolved = |reason, message: String| Condition::new_false("ResolvedRefs", reason, message);
    let Some(key) = local_key(policy, reference, "ConfigMap") else {
        let kind = reference.kind.as_deref().unwrap_or_default();
        return Err(unresolved(
            "InvalidKind",
            format!("{kind} {}: only ConfigMaps are supported", reference.name),
        ));
    };
    (input.ca_bundle)(&key).ok_or_else(|| {
        unresolved(
            "InvalidCACertificateRef",
            format!("ConfigMap {key} is missing, or has no certificate in ca.crt"),
        )
    })
}
