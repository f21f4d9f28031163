//! Validates a `KubeSchedulerConfiguration`. The messages match upstream's, because users search for them.

use kube_api_values::duration;
use serde_json::Value;

use super::document::{
    ClientConnectionConfiguration, ExtenderSection, GROUP, KubeSchedulerConfiguration, KubeSchedulerProfile,
    LeaderElectionConfiguration, PluginConfigSection,
};
use super::extension_point::ExtensionPoint;
use crate::Error;
use crate::framework::Registry;
use crate::internal::FieldErrors;

/// Plugins from earlier API versions that this version rejects.
const REMOVED_PLUGINS: [&str; 4] = ["AzureDiskLimits", "CinderLimits", "EBSLimits", "GCEPDLimits"];
/// The maximum jitter between attempts to acquire the lease, as a multiple of the retry period (upstream's
/// `JitterFactor`).
const JITTER_FACTOR: f64 = 1.2;

/// Validates the configuration and collects all errors instead of stopping at the first.
pub(super) fn validate_document(document: &KubeSchedulerConfiguration, registry: &Registry) -> FieldErrors {
    let mut all_errors = FieldErrors::default();
    let errors = &mut all_errors;
    validate_client_connection(&document.client_connection, errors);
    validate_leader_election(&document.leader_election, errors);
    let parallelism = document.parallelism;
    errors.invalid_if(
        parallelism <= 0,
        "parallelism",
        parallelism,
        "should be an integer value greater than zero",
    );
    validate_profiles(&document.profiles, registry, errors);
    validate_percentage("percentageOfNodesToScore", document.percentage_of_nodes_to_score, errors);
    let initial = document.pod_initial_backoff_seconds;
    let max_backoff = document.pod_max_backoff_seconds;
    errors.invalid_if(initial <= 0, "podInitialBackoffSeconds", initial, "must be greater than 0");
    errors.invalid_if(
        max_backoff < initial,
        "podMaxBackoffSeconds",
        max_backoff,
        "must be greater than or equal to PodInitialBackoffSeconds",
    );
    validate_extenders(&document.extenders, errors);
    all_errors
}

fn validate_client_connection(section: &ClientConnectionConfiguration, errors: &mut FieldErrors) {
    errors.invalid_if(section.burst < 0, "clientConnection.burst", section.burst, "must be non-negative");
}

pub(super) fn validate_leader_election(section: &LeaderElectionConfiguration, errors: &mut FieldErrors) {
    if !section.leader_elect {
        return;
    }
    let quoted = |duration| format!("{:?}", duration::format(duration));
    let lease = section.lease_duration;
    let renew = section.renew_deadline;
    let retry = section.retry_period;
    for (field, value) in [("leaseDuration", lease), ("renewDeadline", renew), ("retryPeriod", retry)] {
        let is_invalid = value.is_zero() || value.is_negative();
        let field = format_args!("leaderElection.{field}");
        errors.invalid_if(is_invalid, field, quoted(value), "must be greater than zero");
    }
    let reason = "must be greater than `RenewDeadline`";
    errors.invalid_if(lease <= renew, "leaderElection.leaseDuration", quoted(renew), reason);
    for (field, value) in [
        ("resourceLock", &section.resource_lock),
        ("resourceNamespace", &section.resource_namespace),
        ("resourceName", &section.resource_name),
    ] {
        if value.is_empty() {
            errors.required(format_args!("leaderElection.{field}"), "");
        }
    }
    let lock = &section.resource_lock;
    errors.invalid_if(
        lock != "leases",
        "leaderElection.resourceLock",
        format_args!("{lock:?}"),
        "resourceLock value must be \"leases\"",
    );
    // Upstream checks `renewDeadline` against the jittered `retryPeriod` later, when it creates the leader elector.
    if lease > renew && !retry.is_negative() && renew.as_secs_f64() <= retry.as_secs_f64() * JITTER_FACTOR {
        errors.general("renewDeadline must be greater than retryPeriod*JitterFactor");
    }
}

fn validate_percentage(field: &str, value: Option<i32>, errors: &mut FieldErrors) {
    if let Some(value) = value.filter(|value| !(0..=100).contains(value)) {
        errors.invalid(field, value, "not in valid range [0-100]");
    }
}

fn validate_profiles(sections: &[KubeSchedulerProfile], registry: &Registry, errors: &mut FieldErrors) {
    if sections.is_empty() {
        errors.required("profiles", "");
    }
    let name = |section: &KubeSchedulerProfile| section.scheduler_name.clone().unwrap_or_default();
    for (index, section) in sections.iter().enumerate() {
        let path = format!("profiles[{index}]");
        validate_profile(&path, section, registry, errors);
        let has_same_name = |other: &KubeSchedulerProfile| name(other) == name(section);
        if sections.iter().take(index).any(has_same_name) {
            // The duplicate error's value should be the field path of the first profile with this name, but
            // upstream prints that path as `{}`.
            errors.duplicate(format_args!("{path}.schedulerName"), "{}");
        }
    }
    if let Some((first, others)) = sections.split_first() {
        validate_queue_sort(first, others, errors);
    }
}

/// Checks that all profiles use the same QueueSort plugin and arguments, because they share one scheduling queue.
fn validate_queue_sort(
    first: &KubeSchedulerProfile,
    others: &[KubeSchedulerProfile],
    errors: &mut FieldErrors,
) {
    let sort = &first.plugins.queue_sort;
    let enabled_count = sort.enabled.len();
    errors.invalid_if(
        enabled_count > 1,
        "profiles[0].plugins.queueSort.Enabled",
        enabled_count,
        "only one queue sort plugin can be enabled",
    );
    let name = sort.enabled.first().map(|entry| entry.name.as_str());
    let args = |section: &'_ KubeSchedulerProfile| -> Option<Value> {
        let config = section.plugin_config.iter().find(|config| Some(config.name.as_str()) == name);
        config.map(|config| config.args.clone())
    };
    for (index, section) in others.iter().enumerate().map(|(index, section)| (index + 1, section)) {
        let path = format!("profiles[{index}]");
        if section.plugins.queue_sort != *sort {
            let names: Vec<_> = section.plugins.queue_sort.enabled.iter().map(|entry| &entry.name).collect();
            let field = format_args!("{path}.plugins.queueSort");
            let value = format_args!("{names:?}");
            errors.invalid(field, value, "must be the same for all profiles");
        }
        if let Some(profile_args) =
            args(section).filter(|profile_args| Some(profile_args) != args(first).as_ref())
        {
            let reason = "queueSort must be the same for all profiles";
            errors.invalid(format_args!("{path}.pluginConfig.args"), profile_args, reason);
        }
    }
}

fn validate_profile(
    path: &str,
    section: &KubeSchedulerProfile,
    registry: &Registry,
    errors: &mut FieldErrors,
) {
    if section.scheduler_name.as_deref().unwrap_or_default().is_empty() {
        errors.required(format_args!("{path}.schedulerName"), "");
    }
    validate_percentage(
        &format!("{path}.percentageOfNodesToScore"),
        section.percentage_of_nodes_to_score,
        errors,
    );
    for point in ExtensionPoint::ALL {
        for (index, entry) in point.set(&section.plugins).enabled.iter().enumerate() {
            validate_not_removed(
                &format!("{path}.plugins.{}.enabled[{index}]", point.field()),
                &entry.name,
                errors,
            );
        }
    }
    for (index, config) in section.plugin_config.iter().enumerate() {
        let path = format!("{path}.pluginConfig[{index}]");
        if section.plugin_config.iter().take(index).any(|other| other.name == config.name) {
            errors.duplicate(&path, format_args!("{:?}", config.name));
        }
        validate_not_removed(&path, &config.name, errors);
        if registry.knows(&config.name) {
            validate_plugin_args(&path, config, registry, errors);
        }
    }
}

/// Validates a plugin's arguments even if the plugin is disabled, so that mistakes surface before it is enabled.
fn validate_plugin_args(
    path: &str,
    config: &PluginConfigSection,
    registry: &Registry,
    errors: &mut FieldErrors,
) {
    let PluginConfigSection { name, args } = config;
    let kind = args.get("kind").and_then(Value::as_str);
    if let Some(kind) = kind.filter(|kind| *kind != format!("{name}Args")) {
        errors.general(format_args!(
            "decoding .{path}: args for plugin {name} were not of type {name}Args.{GROUP}, got {kind}.{GROUP}"
        ));
    } else if let Err(Error::PluginArgs { complaints: arg_errors, .. }) = registry.build(name, args) {
        errors.nest(format_args!("{path}.args"), arg_errors);
    }
}

fn validate_not_removed(path: &str, name: &str, errors: &mut FieldErrors) {
    if REMOVED_PLUGINS.contains(&name) {
        let version = super::document::API_VERSION;
        let reason =
            format!("was invalid in version {version:?} (KubeSchedulerConfiguration is version {version:?})");
        errors.invalid(path, format_args!("{name:?}"), reason);
    }
}

fn validate_extenders(sections: &[ExtenderSection], errors: &mut FieldErrors) {
    let mut resources: Vec<&str> = Vec::new();
    for (index, section) in sections.iter().enumerate() {
        let path = format!("extenders[{index}]");
        errors.invalid_if(
            !section.prioritize_verb.is_empty() && section.weight <= 0,
            format_args!("{path}.weight"),
            section.weight,
            "must have a positive weight applied to it",
        );
        for (number, resource) in section.managed_resources.iter().enumerate() {
            let field = format!("{path}.managedResources[{number}].name");
            let name = &resource.name;
            let name_errors = kube_api_values::names::label_key(name);
            let malformed_or_extended = !name_errors.is_empty() || is_extended_resource_name(name);
            name_errors
                .iter()
                .for_each(|name_error| errors.invalid(&field, format_args!("{name:?}"), name_error));
            let reason = "is an invalid extended resource name";
            errors.invalid_if(!malformed_or_extended, &field, format_args!("{name:?}"), reason);
            errors.invalid_if(
                resources.contains(&name.as_str()),
                &field,
                format_args!("{name:?}"),
                "duplicate extender managed resource name",
            );
            resources.push(name);
        }
    }
    let binders = sections.iter().filter(|section| !section.bind_verb.is_empty()).count();
    errors.invalid_if(
        binders > 1,
        "extenders",
        format_args!("\"found {binders} extenders implementing bind\""),
        "only one extender can implement bind",
    );
}

/// Returns whether `name` is an extended resource: `domain/name` outside `kubernetes.io`, and without the
/// quota prefix `requests.`.
fn is_extended_resource_name(name: &str) -> bool {
    let domain = name.split_once('/').map(|(domain, _)| domain);
    domain.is_some_and(|domain| !domain.is_empty() && !domain.ends_with("kubernetes.io"))
        && !name.starts_with("requests.")
}
