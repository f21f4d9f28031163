//! Parsing and validation of `NodeResourcesFitArgs`.

use kube_api_values::names;
use serde::Deserialize;

use super::NodeResourcesFit;
use super::strategy::{ResourceWeight, ScoringStrategy, cpu_and_memory};
use crate::Error;
use crate::field_error::FieldErrors;
use crate::framework::PluginArgs;
use crate::plugins::args::{UtilizationShapePoint, check_shape, decode, errors_to_result};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeResourcesFitArgs {
    ignored_resources: Vec<String>,
    ignored_resource_groups: Vec<String>,
    scoring_strategy: Option<ScoringStrategyArgs>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct ScoringStrategyArgs {
    #[serde(rename = "type")]
    kind: String,
    resources: Vec<ResourceWeight>,
    requested_to_capacity_ratio: Option<RequestedToCapacityRatioArgs>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestedToCapacityRatioArgs {
    #[serde(default)]
    shape: Vec<UtilizationShapePoint>,
}

const LEAST_ALLOCATED: &str = "LeastAllocated";
const MOST_ALLOCATED: &str = "MostAllocated";
const REQUESTED_TO_CAPACITY_RATIO: &str = "RequestedToCapacityRatio";

impl NodeResourcesFit {
    /// Parses `NodeResourcesFitArgs`.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] for unknown fields, invalid names, an unknown strategy, weights outside 1 to 100
    /// and an invalid `requestedToCapacityRatio.shape`.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        let fields = &["ignoredResources", "ignoredResourceGroups", "scoringStrategy"];
        let NodeResourcesFitArgs { ignored_resources, ignored_resource_groups, scoring_strategy } =
            decode(Self::NAME, args, fields)?;
        let mut errors = FieldErrors::default();
        check_names(&ignored_resources, &ignored_resource_groups, &mut errors);
        let mut plugin = Self { ignored_resources, ignored_resource_groups, ..Self::default() };
        if let Some(strategy) = scoring_strategy {
            (plugin.strategy, plugin.resources) = strategy.parse(&mut errors);
        }
        errors_to_result(Self::NAME, errors)?;
        Ok(plugin)
    }
}

fn check_names(resources: &[String], groups: &[String], errors: &mut FieldErrors) {
    for (index, name) in resources.iter().enumerate() {
        for message in names::label_key(name) {
            errors.invalid(format_args!("ignoredResources[{index}]"), format_args!("{name:?}"), message);
        }
    }
    for (index, name) in groups.iter().enumerate() {
        let mut messages = names::label_key(name);
        if name.contains('/') {
            messages.insert(0, "resource group name can't contain '/'".to_owned());
        }
        for message in messages {
            errors.invalid(format_args!("ignoredResourceGroups[{index}]"), format_args!("{name:?}"), message);
        }
    }
}

impl ScoringStrategyArgs {
    fn parse(self, errors: &mut FieldErrors) -> (ScoringStrategy, Vec<ResourceWeight>) {
        let mut resources = self.resources;
        if resources.is_empty() {
            resources = cpu_and_memory();
        }
        for (index, ResourceWeight { name, weight }) in resources.iter_mut().enumerate() {
            // An unset weight defaults to 1.
            if *weight == 0 {
                *weight = 1;
            }
            if !(1..=100).contains(weight) {
                let reason = format!("resource weight of {name} not in valid range (0, 100]");
                errors.invalid(format_args!("scoringStrategy.resources[{index}].weight"), *weight, reason);
            }
        }

        let shape = self.requested_to_capacity_ratio.map(|ratio| ratio.shape);
        if let Some(shape) = &shape {
            check_shape("scoringStrategy.shape", shape, errors);
        }

        let strategy = match (self.kind.as_str(), shape) {
            (LEAST_ALLOCATED, _) => ScoringStrategy::LeastAllocated,
            (MOST_ALLOCATED, _) => ScoringStrategy::MostAllocated,
            (REQUESTED_TO_CAPACITY_RATIO, shape) => {
                if shape.is_none() {
                    // Upstream panics if the `RequestedToCapacityRatio` strategy lacks its
                    // `requestedToCapacityRatio` field.
                    errors.required("scoringStrategy.requestedToCapacityRatio", "");
                }
                ScoringStrategy::RequestedToCapacityRatio(shape.unwrap_or_default())
            }
            (other, _) => {
                errors.unsupported(
                    "scoringStrategy.type",
                    other,
                    &[LEAST_ALLOCATED, MOST_ALLOCATED, REQUESTED_TO_CAPACITY_RATIO],
                );
                ScoringStrategy::default()
            }
        };
        (strategy, resources)
    }
}
