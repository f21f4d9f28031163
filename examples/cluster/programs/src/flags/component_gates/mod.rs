//! The feature gates of the controller manager, the scheduler, the kubelet and kube-proxy. [`table`] says what turning
//! each one off does. Any other gate is accepted with a warning, because one list is often given to all components.

mod table;

use std::collections::BTreeMap;

use kube_api::FeatureGates;
use kube_cluster_compose::Failure;
use serde_json::{Map, Value};

use crate::flags::stock_flags;
use crate::network::health::zpages;
use crate::system::process_state;
use table::{Effect, GATES};

/// The API server's one gate that is not among its [`FeatureGates`].
pub(crate) const CBOR: &str = "CBORServingAndStorage";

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

    /// Returns the effect of disabling a gate in this component, if the table lists it.
    fn effect(self, gate: &str) -> Option<Effect> {
        GATES.iter().find(|row| row.name == gate && row.components.contains(&self)).map(|row| row.effect)
    }

    /// Parses `Name=bool` settings, and returns those that the component honors. Each of the others gets a warning.
    /// A malformed one is an error.
    pub(crate) fn gates(self, list: &[String]) -> Result<BTreeMap<String, bool>, Failure> {
        let (honored, warnings) = self.partition(list)?;
        for warning in warnings {
            process_state::note(&warning);
        }

        for (gate, is_on) in &honored {
            if !is_on {
                zpages::record_disabled_gate(self.name(), gate);
            }
        }
        Ok(honored)
    }

    /// Splits the settings into the honored ones and warnings about the rest.
    fn partition(self, list: &[String]) -> Result<(BTreeMap<String, bool>, Vec<String>), Failure> {
        // As upstream, spaces around a name or a value do not count.
        let settings: Vec<_> = list.iter().map(|setting| setting.replace(' ', "")).collect();

        let mut honored = BTreeMap::new();
        let mut warnings = Vec::new();
        for (gate, is_on) in stock_flags::parse_gates(&settings)? {
            let cause = match self.effect(&gate) {
                Some(Effect::Honored | Effect::Overrides(_)) => {
                    honored.insert(gate, is_on);
                    continue;
                }
                // The setting asks for what already happens.
                Some(Effect::StaysOn(_)) if is_on => continue,
                Some(Effect::Nothing(cause) | Effect::StaysOn(cause)) => cause,
                None if is_api_server_gate(&gate) => "set it on the API server",
                None => "it switches nothing here",
            };
            warnings.push(format!("the feature gate {gate} has no effect on {}: {cause}", self.name()));
        }
        Ok((honored, warnings))
    }
}

fn is_api_server_gate(gate: &str) -> bool {
    FeatureGates::default().names().any(|name| name == gate)
}

/// Checks that at least one component honors a `Name=bool` setting.
pub fn check_feature_gate(setting: &str) -> Result<(), Failure> {
    for (gate, is_on) in stock_flags::parse_gates(&[setting.replace(' ', "")])? {
        let effects: Vec<_> = GATES.iter().filter(|row| row.name == gate).map(|row| row.effect).collect();
        let is_honored = effects.iter().any(|effect| match effect {
            Effect::Honored | Effect::Overrides(_) => true,
            Effect::StaysOn(_) => is_on,
            Effect::Nothing(_) => false,
        });
        if is_honored || gate == CBOR || is_api_server_gate(&gate) {
            continue;
        }

        let cause = match effects.first() {
            Some(Effect::Nothing(cause) | Effect::StaysOn(cause)) => cause,
            _ => {
                "it switches nothing here; GA features are always on, and APIs need only their runtime config"
            }
        };
        return Err(format!("{gate} has no effect: {cause}").into());
    }
    Ok(())
}

/// Returns the `featureGates` of a configuration file as `Name=bool` settings.
pub(crate) fn settings_in(document: &Value) -> Vec<String> {
    let Some(gates) = document["featureGates"].as_object() else { return Vec::new() };

    let mut settings = Vec::new();
    for (gate, value) in gates {
        // The kubelet's `--feature-gates` adds its values to the document as strings.
        match value.as_str() {
            Some(text) => settings.push(format!("{gate}={text}")),
            None => settings.push(format!("{gate}={value}")),
        }
    }
    settings
}

/// Removes the `featureGates` of a KubeletConfiguration, and overrides the fields of the features they disable.
pub(crate) fn apply_to_kubelet(document: &mut Value) -> Result<(), Failure> {
    let gates = Component::Kubelet.gates(&settings_in(document))?;
    let Some(fields) = document.as_object_mut() else { return Ok(()) };
    fields.remove("featureGates");

    for (gate, is_on) in gates {
        if is_on {
            continue;
        }
        let Some(Effect::Overrides(overrides)) = Component::Kubelet.effect(&gate) else { continue };

        for (field, value) in serde_json::from_str::<Map<String, Value>>(overrides)? {
            if value.is_null() {
                fields.remove(&field);
            } else {
                fields.insert(field, value);
            }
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
    fn feature_gate_that_cannot_be_honored_gets_a_warning() {
        use Component::{ControllerManager, Kubelet, Proxy, Scheduler};
        for (component, setting, warning) in [
            (ControllerManager, "PodDeletionCost=false", "the feature is always on here"),
            (
                Kubelet,
                "PodDeletionCost=false",
                "PodDeletionCost has no effect on kubelet: it switches nothing here",
            ),
            (Kubelet, "RotateKubeletServerCertificate=false", "leave serverTLSBootstrap out instead"),
            (Scheduler, "StorageCapacityScoring=true", "follows the cluster's emulated version"),
            (Proxy, "Unknown=true", "it switches nothing here"),
        ] {
            let (honored, warnings) =
                component.partition(&[setting.to_owned(), " ComponentFlagz = false".to_owned()]).unwrap();
            assert_eq!(honored, [("ComponentFlagz".to_owned(), false)].into(), "{setting}");
            assert!(warnings.len() == 1 && warnings[0].ends_with(warning), "{warnings:?}");
        }
        assert_eq!(
            ControllerManager.partition(&["PodDeletionCost=true".to_owned()]).unwrap(),
            (BTreeMap::new(), Vec::new())
        );
    }

    #[test]
    fn malformed_feature_gate_is_refused() {
        for setting in ["PodDeletionCost", "PodDeletionCost=off"] {
            let error = Component::ControllerManager.gates(&[setting.to_owned()]).unwrap_err();
            assert!(error.to_string().contains("PodDeletionCost"), "{error}");
        }
    }

    #[test]
    fn disabled_kubelet_feature_gates_override_the_configuration() {
        let overriding = GATES.iter().filter(|row| matches!(row.effect, Effect::Overrides(_)));
        let gates = Map::from_iter(overriding.map(|row| (row.name.to_owned(), json!(false))));
        let mut document = json!({"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "featureGates": gates, "shutdownGracePeriod": "30s"});
        apply_to_kubelet(&mut document).unwrap();
        let settings = kube_node::Settings::from_yaml(&document.to_string()).unwrap();
        assert!(settings.agent.shutdown_grace.total().is_zero());
        assert!(settings.ignored().is_empty(), "{:?}", settings.ignored());
    }
}
