//! Formats pod selectors as `labelSelector` query strings.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kube_ctrl_informer::Field;

use super::{Labels, Metadata, SpecAndStatus};

/// An object that selects pods in its namespace by their labels.
pub(crate) trait SelectsPods: Metadata {
    /// Returns the selector as a query string, which is empty if there is no selector.
    fn pod_selector(&self) -> String;
}

impl SelectsPods for Job {
    fn pod_selector(&self) -> String {
        self.spec().selector.as_ref().map_or_default(format_label_selector)
    }
}

impl SelectsPods for PodDisruptionBudget {
    fn pod_selector(&self) -> String {
        self.spec().selector.as_ref().map_or_default(format_label_selector)
    }
}

impl SelectsPods for Service {
    fn pod_selector(&self) -> String {
        self.spec().selector.as_ref().map_or_default(format_labels)
    }
}

/// Formats the selector of a Service or ReplicationController, which is a plain map.
pub(crate) fn format_labels(labels: &Labels) -> String {
    let requirements: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    requirements.join(",")
}

pub(crate) fn format_label_selector(selector: &LabelSelector) -> String {
    let labels = selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}={value}"));
    let expressions = selector.match_expressions.items().iter().map(format_expression);

    let requirements: Vec<String> = labels.chain(expressions).collect();
    requirements.join(",")
}

fn format_expression(expression: &LabelSelectorRequirement) -> String {
    let key = &expression.key;
    match expression.operator.as_str() {
        "Exists" => key.clone(),
        "DoesNotExist" => format!("!{key}"),
        operator => format!("{key} {} ({})", operator.to_lowercase(), expression.values.items().join(",")),
    }
}
