//! Parses kube-scheduler's feature gates, keeping those that have an effect.

use std::collections::BTreeMap;

use kube_cluster_compose::Failure;
use serde_json::{Value, json};

use crate::flags::component_gates::Component;

const FILTER_TIMEOUT: &str = "DRASchedulerFilterTimeout";

/// The honored feature gates that were set on the command line.
#[derive(Debug, Clone, Default)]
pub(super) struct SchedulerFeatureGates(BTreeMap<String, bool>);

impl SchedulerFeatureGates {
    pub(super) fn parse(list: &[String]) -> Result<Self, Failure> {
        Ok(Self(Component::Scheduler.gates(list)?))
    }

    pub(super) fn nominates_waiting_pods(&self) -> bool {
        self.0.get("NominatedNodeNameForExpectation") != Some(&false)
    }

    /// Returns the `DynamicResources` plugin args with the feature gates added.
    pub(super) fn add_to_args(&self, args: &Value) -> Value {
        let mut args = args.clone();
        let mut gates = self.0.clone();
        gates.retain(|name, _| name.starts_with("DRA"));
        if gates.is_empty() {
            return args;
        }

        // Args of the wrong type are left for the plugin to reject.
        if !args.is_null() && !args.is_object() {
            return args;
        }

        // This gate is passed as the value of the `filterTimeout` argument, where zero means no timeout.
        let has_filter_timeout = gates.remove(FILTER_TIMEOUT).unwrap_or(true);
        if !has_filter_timeout {
            args["filterTimeout"] = json!("0s");
        }
        args["featureGates"] = json!(gates);
        args
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_gates_parse_like_upstream() {
        let parse =
            |item: &str| SchedulerFeatureGates::parse(&[item.to_owned()]).map_err(|error| error.to_string());
        assert_eq!(parse("DRADeviceTaints=true").unwrap().0, [("DRADeviceTaints".to_owned(), true)].into());
        assert!(parse("SomethingElse=false").unwrap().0.is_empty());
        let quiet = parse("NominatedNodeNameForExpectation=false").unwrap();
        assert!(!quiet.nominates_waiting_pods() && quiet.add_to_args(&Value::Null).is_null());
        assert_eq!(parse("A").unwrap_err(), "missing bool value for A");
        assert_eq!(
            parse("A=x").unwrap_err(),
            "invalid value of A=x, err: strconv.ParseBool: parsing \"x\": invalid syntax"
        );
    }

    #[test]
    fn feature_gates_are_added_to_plugin_args() {
        let gates = SchedulerFeatureGates::parse(&["DRADeviceTaints=1".to_owned()]).unwrap();
        assert_eq!(gates.add_to_args(&Value::Null), json!({"featureGates": {"DRADeviceTaints": true}}));
        let args = json!({"filterTimeout": "5s"});
        assert_eq!(SchedulerFeatureGates::default().add_to_args(&args), args);
        assert_eq!(gates.add_to_args(&args)["filterTimeout"], "5s");
        let gates = SchedulerFeatureGates::parse(&[format!("{FILTER_TIMEOUT}=false")]).unwrap();
        assert_eq!(gates.add_to_args(&args), json!({"filterTimeout": "0s", "featureGates": {}}));
    }
}
