//! The feature gates of the controller manager, the scheduler, the kubelet and kube-proxy. [`table`] says what turning
//! each one off does. Any other gate is accepted with a note, because one list is often given to all components.

mod table;

use std::collections::BTreeMap;

use kube_api::FeatureGates;
use kube_cluster_compose::Failure;
use serde_json::{Map, Value};

use crate::health::zpages;
use crate::stock_flags;
use table::{Effect, GATES};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Component {
    ControllerManager,
    Kubelet,
    Proxy,
    Scheduler,
}

impl Component {
    fn name(self) -> &'static str {
        match self {
            Self::ControllerManager => "kube-controller-manager",
            Self::Kubelet => "kubelet",
            Self::Proxy => "kube-proxy",
            Self::Scheduler => "kube-scheduler",
        }
    }

    fn effect(self, gate: &str) -> Option<Effect> {
        GATES
            .iter()
            .find(|(name, components, _)| *name == gate && components.contains(&self))
            .map(|row| row.2)
    }

    /// Parses `Name=bool` settings, and returns those that the component honors.
    #[expect(clippy::print_stderr, reason = "logs are not set up yet, and a user should see it in any case")]
    pub(crate) fn gates(self, list: &[String]) -> Result<BTreeMap<String, bool>, Failure> {
        let mut honored = BTreeMap::new();
        for (gate, is_on) in stock_flags::parse_gates(list)? {
            let cause = match self.effect(&gate) {
                Some(Effect::Honored | Effect::Overrides(_)) => {
                    if !is_on {
                        zpages::record_disabled_gate(self.name(), &gate);
                    }
                    honored.insert(gate, is_on);
                    continue;
                }
                Some(Effect::Refused(cause)) if !is_on => {
                    return Err(
                        format!("{}: cannot set feature gate {gate} to false: {cause}", self.name()).into()
                    );
                }
                Some(effect @ Effect::Refused(_)) if !table::is_versioned(effect) => continue,
                Some(Effect::Nothing(cause) | Effect::Refused(cause)) => cause,
                None if FeatureGates::default().names().any(|name| name == gate) => {
                    "set it on the API server"
                }
                None => "it switches nothing here",
            };
            eprintln!("note: the feature gate {gate} has no effect on {}: {cause}", self.name());
        }
        Ok(honored)
    }
}

/// Returns the `featureGates` of a configuration file as `Name=bool` settings.
pub(crate) fn settings_in(document: &Value) -> Vec<String> {
    let setting = |(gate, value): (&String, &Value)| match value.as_str() {
        Some(text) => format!("{gate}={text}"),
        None => format!("{gate}={value}"),
    };
    document["featureGates"].as_object().into_iter().flatten().map(setting).collect()
}

/// Replaces the `featureGates` of a KubeletConfiguration by what they mean for its other fields.
pub(crate) fn apply_to_kubelet(document: &mut Value) -> Result<(), Failure> {
    let gates = Component::Kubelet.gates(&settings_in(document))?;
    let Some(fields) = document.as_object_mut() else { return Ok(()) };
    fields.remove("featureGates");
    for (gate, _) in gates.iter().filter(|(_, is_on)| !**is_on) {
        let Some(Effect::Overrides(overrides)) = Component::Kubelet.effect(gate) else { continue };
        for (field, value) in serde_json::from_str::<Map<String, Value>>(overrides)? {
            match value {
                Value::Null => fields.remove(&field),
                value => fields.insert(field, value),
            };
        }
    }
    Ok(())
}

/// Checks kube-proxy's gates, and returns whether they turn `externalIPs` off.
pub(crate) fn proxy_ignores_external_ips(list: &[String]) -> Result<bool, Failure> {
    Ok(Component::Proxy.gates(list)?.get("AllowServiceExternalIPs") == Some(&false))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn disabled_feature_gate_is_refused_only_by_the_component_that_has_it() {
        let parse = |component: Component, setting: &str| {
            component.gates(&[setting.to_owned()]).map_err(|it| it.to_string())
        };
        assert_eq!(
            parse(Component::ControllerManager, "PodDeletionCost=false").unwrap_err(),
            "kube-controller-manager: cannot set feature gate PodDeletionCost to false: the feature is always on here"
        );
        for (component, setting) in [
            (Component::ControllerManager, "PodDeletionCost=true"),
            (Component::Kubelet, "PodDeletionCost=false"),
            (Component::Scheduler, "OpportunisticBatching=false"),
            (Component::Scheduler, "StorageCapacityScoring=true"),
            (Component::Proxy, "Unknown=false"),
        ] {
            assert_eq!(parse(component, setting), Ok(BTreeMap::new()), "{setting}");
        }
    }

    #[test]
    fn disabled_kubelet_feature_gates_override_the_configuration() {
        let overriding = GATES.iter().filter(|row| matches!(row.2, Effect::Overrides(_)));
        let gates = Map::from_iter(overriding.map(|row| (row.0.to_owned(), json!(false))));
        let mut document = json!({"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "featureGates": gates, "shutdownGracePeriod": "30s", "serverTLSBootstrap": true});
        apply_to_kubelet(&mut document).unwrap();
        let settings = kube_node::Settings::from_yaml(&document.to_string()).unwrap();
        assert!(settings.agent.shutdown_grace.total().is_zero() && !settings.rotate_server_certificates);
        assert!(settings.ignored().is_empty(), "{:?}", settings.ignored());
    }
}
