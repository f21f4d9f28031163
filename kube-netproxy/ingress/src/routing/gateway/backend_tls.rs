//! BackendTLSPolicies: which one applies to a port of a Service, and their status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube_ctrl_informer::Key;
use serde_json::json;

use super::input::GatewayReconcileInput;
use super::status::{Condition, ControllerEntries, StatusUpdate};
use crate::backends::backend::{Backend, TlsServerName};
use crate::backends::validation::{CaBundle, ServerValidation, TrustedCas};
use crate::resources::gateway_api::{
    BackendTlsPolicy, BackendTlsPolicySpec, GROUP, GatewayApiSpec, GatewayObjectReference, GatewaySpec,
};
use crate::resources::service::service_ports;

/// The maximum length of a policy's `status.ancestors`.
const MAX_ANCESTORS: usize = 16;

/// All BackendTLSPolicies, oldest first.
pub(super) struct BackendTlsPolicies<'a> {
    policies: Vec<ResolvedPolicy<'a>>,
    /// The index of the policy that takes precedence for each target.
    winners: BTreeMap<Target<'a>, usize>,
    /// The Gateways whose routes use each Service.
    gateways: BTreeMap<Key, BTreeSet<Key>>,
}

/// An entry of a policy's `targetRefs`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Target<'a> {
    service: Key,
    /// `None` if the policy applies to all ports.
    port_name: Option<&'a str>,
}

/// A policy with its CA certificates.
struct ResolvedPolicy<'a> {
    object: &'a BackendTlsPolicy,
    validation: Arc<ServerValidation>,
    /// A false `Accepted` condition, if the policy is invalid.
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

        // Of several policies with the same target, the oldest wins.
        let mut winners = BTreeMap::new();
        for (index, policy) in policies.iter().enumerate() {
            for target in targets(policy.object) {
                winners.entry(target).or_insert(index);
            }
        }

        Self { policies, winners, gateways: BTreeMap::new() }
    }

    /// Makes a backend use TLS if a policy targets its port, or else its whole Service.
    pub(super) fn apply(&self, service: &Key, port_name: Option<&str>, backend: &mut Backend) {
        let winner = self.winner(service, port_name).or_else(|| self.winner(service, None));
        let Some(index) = winner else { return };

        let policy = &self.policies[index];
        backend.tls = Some(TlsServerName::Host(policy.object.spec.validation.hostname.as_str().into()));
        backend.validation = Some(policy.validation.clone());
    }

    /// Records that a route of `gateway` uses `services`, which makes the Gateway an ancestor of their policies.
    pub(super) fn add_ancestor(&mut self, gateway: &Key, services: &BTreeSet<Key>) {
        if self.policies.is_empty() {
            return;
        }
        for service in services {
            self.gateways.entry(service.clone()).or_default().insert(gateway.clone());
        }
    }

    /// Returns the status updates of all policies, once all routes have added their ancestors.
    pub(super) fn statuses(&self, input: &GatewayReconcileInput<'_>) -> Vec<StatusUpdate> {
        (0..self.policies.len()).filter_map(|index| self.status(index, input)).collect()
    }

    fn winner(&self, service: &Key, port_name: Option<&str>) -> Option<usize> {
        self.winners.get(&Target { service: service.clone(), port_name }).copied()
    }

    fn status(&self, index: usize, input: &GatewayReconcileInput<'_>) -> Option<StatusUpdate> {
        let ResolvedPolicy { object, resolved, .. } = &self.policies[index];
        let conditions = [self.accepted_condition(index, input), resolved.clone()];
        let gateways: BTreeSet<_> =
            targets(object).filter_map(|target| self.gateways.get(&target.service)).flatten().collect();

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

    fn accepted_condition(&self, index: usize, input: &GatewayReconcileInput<'_>) -> Condition {
        let policy = &self.policies[index];

        for target in targets(policy.object) {
            let service = &target.service;
            if let Some(&winner) = self.winners.get(&target)
                && winner != index
            {
                let winner = Key::from(&self.policies[winner].object.metadata);
                let message = format!("BackendTLSPolicy {winner} takes precedence for Service {service}");
                return Condition::not_accepted("Conflicted", message);
            }

            if let Some(port_name) = target.port_name
                && lacks_port(service, port_name, input)
            {
                let message = format!("Service {service} has no port {port_name}");
                return Condition::not_accepted("TargetNotFound", message);
            }
        }

        policy.refusal.clone().unwrap_or_else(|| Condition::new_true("Accepted"))
    }
}

impl<'a> ResolvedPolicy<'a> {
    fn new(object: &'a BackendTlsPolicy, input: &GatewayReconcileInput<'_>) -> Self {
        let spec = &object.spec.validation;

        let mut bundles = Vec::new();
        let mut first_failure = None;
        for reference in &spec.ca_certificate_refs {
            match resolve_ca(object, reference, input) {
                Ok(bundle) => bundles.push(bundle),
                Err(condition) => first_failure = first_failure.or(Some(condition)),
            }
        }

        // An invalid policy still applies but trusts no certificate, so that its backends are not reached without TLS.
        let (trusted, refusal) = match trusted_cas(&object.spec, bundles) {
            Ok(trusted) => (trusted, None),
            Err(refusal) => (TrustedCas::Bundles(Vec::new()), Some(refusal)),
        };

        Self {
            object,
            validation: Arc::new(ServerValidation { trusted, names: spec.subject_alt_names.clone() }),
            refusal,
            resolved: first_failure.unwrap_or_else(|| Condition::new_true("ResolvedRefs")),
        }
    }
}

/// Returns the ConfigMaps from which a policy takes its CA certificates.
pub(crate) fn ca_config_maps(policy: &BackendTlsPolicy) -> impl Iterator<Item = Key> {
    let references = policy.spec.validation.ca_certificate_refs.iter();
    references.filter_map(|reference| local_key(policy, reference, "ConfigMap"))
}

/// Returns the CAs that a policy trusts, or a false `Accepted` condition. `bundles` are those of its valid references.
fn trusted_cas(spec: &BackendTlsPolicySpec, bundles: Vec<CaBundle>) -> Result<TrustedCas, Condition> {
    if !spec.options.is_empty() {
        return Err(Condition::not_accepted("Invalid", "options are not supported"));
    }

    match spec.validation.well_known_ca_certificates.as_deref() {
        Some("System") => Ok(TrustedCas::System),
        Some(_) => {
            Err(Condition::not_accepted("Invalid", "the only supported wellKnownCACertificates is System"))
        }
        None if bundles.is_empty() => {
            Err(Condition::not_accepted("NoValidCACertificate", "no caCertificateRef is valid"))
        }
        None => Ok(TrustedCas::Bundles(bundles)),
    }
}

/// Returns the CA certificates of a `caCertificateRef`, or a false `ResolvedRefs` condition.
fn resolve_ca(
    policy: &BackendTlsPolicy,
    reference: &GatewayObjectReference,
    input: &GatewayReconcileInput<'_>,
) -> Result<CaBundle, Condition> {
    let Some(key) = local_key(policy, reference, "ConfigMap") else {
        let kind = reference.kind.as_deref().unwrap_or_default();
        let message = format!("{kind} {}: only ConfigMaps are supported", reference.name);
        return Err(Condition::unresolved("InvalidKind", message));
    };

    (input.ca_bundle)(&key).ok_or_else(|| {
        let message = format!("ConfigMap {key} is missing, or has no certificate in ca.crt");
        Condition::unresolved("InvalidCACertificateRef", message)
    })
}

/// Returns a policy's targets, leaving out those that are not Services.
fn targets(policy: &BackendTlsPolicy) -> impl Iterator<Item = Target<'_>> {
    policy.spec.target_refs.iter().filter_map(|reference| {
        let service = local_key(policy, &reference.object, "Service")?;
        Some(Target { service, port_name: reference.section_name.as_deref() })
    })
}

/// Whether a Service exists, but has no port of this name.
fn lacks_port(key: &Key, port_name: &str, input: &GatewayReconcileInput<'_>) -> bool {
    let Some(service) = (input.find)(&key.namespace, &key.name).service else { return false };
    !service_ports(&service).iter().any(|port| port.name.as_deref() == Some(port_name))
}

/// Returns the key of a referenced object in the policy's namespace, if it has this kind of the core group.
fn local_key(policy: &BackendTlsPolicy, reference: &GatewayObjectReference, kind: &str) -> Option<Key> {
    if !reference.is_core_group() || reference.kind.as_deref() != Some(kind) {
        return None;
    }
    Some(Key::new(policy.metadata.namespace.as_deref().unwrap_or_default(), &reference.name))
}
