//! The `PodTopologySpread` plugin, which spreads matching pods evenly across topology domains.

mod filter;
mod hints;
mod inclusion;
mod score;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use kube_api_values::names;
use serde::Deserialize;

use crate::Error;
use crate::field_error::FieldErrors;
use crate::framework::{Cycle, Plugin, PluginArgs};
use crate::plugins::args::{decode, errors_to_result};
use crate::terms::{LabelKeysMode, SpreadConstraint, WhenUnsatisfiable};

/// The source of default topology spread constraints, for pods that have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Defaulting {
    /// Pods of one service or workload are spread over hosts and zones, as a preference.
    #[default]
    System,
    /// The `defaultConstraints` of the plugin's arguments apply.
    List,
}

/// Rejects nodes where a `DoNotSchedule` constraint would be violated, and scores nodes by the
/// `ScheduleAnyway` constraints.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct PodTopologySpread {
    /// Default constraints, without selectors, for pods that have none and that a Service or workload selects. Default:
    /// none.
    pub default_constraints: Vec<TopologySpreadConstraint>,
    /// Whether `default_constraints` or the system constraints apply by default. Default: `System`.
    pub(crate) defaulting_type: Defaulting,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodTopologySpreadArgs {
    default_constraints: Vec<TopologySpreadConstraint>,
    defaulting_type: String,
}

/// The topology spread constraints that apply to a pod.
struct SpreadConstraints<'a> {
    list: Cow<'a, [SpreadConstraint]>,
    /// Whether nodes that lack a topology key still count; true only for the system default constraints.
    allows_missing_keys: bool,
}

impl PodTopologySpread {
    /// The plugin's name.
    pub const NAME: &str = "PodTopologySpread";

    /// Parses `PodTopologySpreadArgs`.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] for unknown fields, constraints that are invalid or have selectors, and constraints listed
    /// together with `System` defaulting.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        let PodTopologySpreadArgs { default_constraints, defaulting_type } =
            decode(Self::NAME, args, &["defaultConstraints", "defaultingType"])?;
        let mut errors = FieldErrors::default();
        let defaulting_type = match defaulting_type.as_str() {
            "List" => Defaulting::List,
            "System" | "" => Defaulting::System,
            other => {
                errors.unsupported("defaultingType", other, &["System", "List"]);
                Defaulting::List
            }
        };
        if defaulting_type == Defaulting::System && !default_constraints.is_empty() {
            errors.invalid("defaultingType", "\"System\"", "when .defaultConstraints are not empty");
        }
        check_constraints(&default_constraints, &mut errors);
        errors_to_result(Self::NAME, errors)?;
        Ok(Self { default_constraints, defaulting_type })
    }

    /// Returns the pod's constraints with this `action`, using the default constraints if it has none of its own.
    fn constraints<'a>(&self, cycle: &Cycle<'a>, action: WhenUnsatisfiable) -> Option<SpreadConstraints<'a>> {
        let own = cycle.pod.terms().map_or(&[][..], |terms| &terms.spread);
        let list = if own.is_empty() { Cow::Owned(self.defaults(cycle)) } else { Cow::Borrowed(own) };

        // Most pods have constraints of only one kind, which need no copy.
        let has_action = |constraint: &SpreadConstraint| constraint.when_unsatisfiable == action;
        let list = match list {
            Cow::Borrowed(list) if list.iter().all(has_action) => Cow::Borrowed(list),
            list => Cow::Owned(list.iter().filter(|constraint| has_action(constraint)).cloned().collect()),
        };
        if list.is_empty() {
            return None;
        }
        let allows_missing_keys = own.is_empty() && self.defaulting_type == Defaulting::System;
        Some(SpreadConstraints { list, allows_missing_keys })
    }

    fn defaults(&self, cycle: &Cycle<'_>) -> Vec<SpreadConstraint> {
        if self.defaulting_type == Defaulting::System {
            return cycle.snapshot.default_constraints(cycle.pod);
        }
        let namespace = cycle.pod.namespace();
        let labels = cycle.pod.labels();
        let Some(query) = cycle.snapshot.default_query(cycle.pod) else { return Vec::new() };

        let mut constraints = Vec::new();
        for constraint in &self.default_constraints {
            let keys = constraint.match_label_keys.as_deref().unwrap_or_default();
            let query = query.clone().with_keys(keys, labels, LabelKeysMode::Match);
            let self_match = query.matches(labels);
            constraints.push(SpreadConstraint::parse(constraint, namespace, Some(query), self_match));
        }
        constraints
    }
}

/// Validates default constraints as the API server validates a pod's, except that selectors are forbidden.
fn check_constraints(constraints: &[TopologySpreadConstraint], errors: &mut FieldErrors) {
    for (index, constraint) in constraints.iter().enumerate() {
        let path = format!("defaultConstraints[{index}]");
        let skew = constraint.max_skew;
        let key = &constraint.topology_key;
        let action = constraint.when_unsatisfiable.as_str();
        if skew <= 0 {
            errors.invalid(format_args!("{path}.maxSkew"), skew, "not in valid range (0, inf)");
        }
        if key.is_empty() {
            errors.required(format_args!("{path}.topologyKey"), "can not be empty");
        } else {
            for message in names::label_key(key) {
                errors.invalid(format_args!("{path}.topologyKey"), format_args!("{key:?}"), message);
            }
        }
        match action {
            "DoNotSchedule" | "ScheduleAnyway" => {}
            "" => errors.required(format_args!("{path}.whenUnsatisfiable"), "can not be empty"),
            other => errors.unsupported(
                format_args!("{path}.whenUnsatisfiable"),
                other,
                &["DoNotSchedule", "ScheduleAnyway"],
            ),
        }
        if constraint.label_selector.is_some() {
            let detail = "constraint must not define a selector, as they deduced for each pod";
            errors.forbidden(format_args!("{path}.labelSelector"), detail);
        }
        let earlier = &constraints[..index];
        if earlier.iter().any(|other| other.topology_key == *key && other.when_unsatisfiable == action) {
            errors.duplicate(&path, format_args!("\"{{{key}, {action}}}\""));
        }
    }
}

impl Plugin for PodTopologySpread {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(Filter, Score, QueueingHints);
}
