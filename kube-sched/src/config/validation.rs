//! Validates a `KubeSchedulerConfiguration`. The messages match upstream's, because users search for them.

use jiff::SignedDuration;
use kube_api_values::{duration, names};
use serde_json::Value;

use super::document::{
    API_VERSION, ClientConnectionConfiguration, ExtenderSection, GROUP, KubeSchedulerConfiguration,
    KubeSchedulerProfile, LeaderElectionConfiguration, PluginConfigSection,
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
    let mut errors = FieldErrors::default();

    validate_client_connection(&document.client_connection, &mut errors);
    validate_leader_election(&document.leader_election, &mut errors);
    if document.parallelism <= 0 {
        errors.invalid("parallelism", document.parallelism, "should be an integer value greater than zero");
    }
    validate_profiles(&document.profiles, registry, &mut errors);
    validate_percentage("percentageOfNodesToScore", document.percentage_of_nodes_to_score, &mut errors);
    validate_backoff(document, &mut errors);
    validate_extenders(&document.extenders, &mut errors);

    errors
}

fn validate_client_connection(section: &ClientConnectionConfiguration, errors: &mut FieldErrors) {
    if section.burst < 0 {
        errors.invalid("clientConnection.burst", section.burst, "must be non-negative");
    }
}

fn validate_backoff(document: &KubeSchedulerConfiguration, errors: &mut FieldErrors) {
    let initial = document.pod_initial_backoff_seconds;
    let max = document.pod_max_backoff_seconds;

    if initial <= 0 {
        errors.invalid("podInitialBackoffSeconds", initial, "must be greater than 0");
    }
    if max < initial {
        errors.invalid(
            "podMaxBackoffSeconds",
            max,
            "must be greater than or equal to PodInitialBackoffSeconds",
        );
    }
}

pub(super) fn validate_leader_election(section: &LeaderElectionConfiguration, errors: &mut FieldErrors) {
    if !section.leader_elect {
        return;
    }

    let lease = section.lease_duration;
    let renew = section.renew_deadline;
    let retry = section.retry_period;
    validate_positive("leaderElection.leaseDuration", lease, errors);
    validate_positive("leaderElection.renewDeadline", renew, errors);
    validate_positive("leaderElection.retryPeriod", retry, errors);
    if lease <= renew {
        errors.invalid("leaderElection.leaseDuration", quoted(renew), "must be greater than `RenewDeadline`");
    }

    validate_required("leaderElection.resourceLock", &section.resource_lock, errors);
    validate_required("leaderElection.resourceNamespace", &section.resource_namespace, errors);
    validate_required("leaderElection.resourceName", &section.resource_name, errors);
    if section.resource_lock != "leases" {
        let value = format!("{:?}", section.resource_lock);
        errors.invalid("leaderElection.resourceLock", value, "resourceLock value must be \"leases\"");
    }

    // Upstream checks `renewDeadline` against the jittered `retryPeriod` later, when it creates the leader elector.
    if lease > renew && !retry.is_negative() && renew.as_secs_f64() <= retry.as_secs_f64() * JITTER_FACTOR {
        errors.general("renewDeadline must be greater than retryPeriod*JitterFactor");
    }
}

fn validate_profiles(sections: &[KubeSchedulerProfile], registry: &Registry, errors: &mut FieldErrors) {
    if sections.is_empty() {
        errors.required("profiles", "");
    }

    let mut seen_names = Vec::new();
    for (index, section) in sections.iter().enumerate() {
        let path = format!("profiles[{index}]");
        validate_profile(&path, section, registry, errors);

        let name = section.scheduler_name.as_deref().unwrap_or_default();
        if seen_names.contains(&name) {
            // The duplicate error's value should be the field path of the first profile with this name, but
            // upstream prints that path as `{}`.
            errors.duplicate(format_args!("{path}.schedulerName"), "{}");
        }
        seen_names.push(name);
    }

    validate_queue_sort(sections, errors);
}

/// Checks that all profiles use the same QueueSort plugin and arguments, because they share one scheduling queue.
fn validate_queue_sort(sections: &[KubeSchedulerProfile], errors: &mut FieldErrors) {
    let Some(first) = sections.first() else { return };
    let queue_sort = &first.plugins.queue_sort;
    if queue_sort.enabled.len() > 1 {
        errors.invalid(
            "profiles[0].plugins.queueSort.Enabled",
            queue_sort.enabled.len(),
            "only one queue sort plugin can be enabled",
        );
    }

    for (index, section) in sections.iter().enumerate().skip(1) {
        if section.plugins.queue_sort != *queue_sort {
            let names: Vec<_> = section.plugins.queue_sort.enabled.iter().map(|entry| &entry.name).collect();
            errors.invalid(
                format_args!("profiles[{index}].plugins.queueSort"),
                format_args!("{names:?}"),
                "must be the same for all profiles",
            );
        }

        if let Some(plugin) = queue_sort.enabled.first()
            && let Some(args) = section.plugin_args(&plugin.name)
            && first.plugin_args(&plugin.name) != Some(args)
        {
            errors.invalid(
                format_args!("profiles[{index}].pluginConfig.args"),
                args,
                "queueSort must be the same for all profiles",
            );
        }
    }
}

fn validate_profile(
    path: &str,
    section: &KubeSchedulerProfile,
    registry: &Registry,
    errors: &mut FieldErrors,
) {
    let scheduler_name = section.scheduler_name.as_deref().unwrap_or_default();
    validate_required(&format!("{path}.schedulerName"), scheduler_name, errors);

    let percentage = section.percentage_of_nodes_to_score;
    validate_percentage(&format!("{path}.percentageOfNodesToScore"), percentage, errors);

    for point in ExtensionPoint::ALL {
        for (index, entry) in point.set(&section.plugins).enabled.iter().enumerate() {
            let path = format!("{path}.plugins.{}.enabled[{index}]", point.field());
            validate_not_removed(&path, &entry.name, errors);
        }
    }

    for (index, config) in section.plugin_config.iter().enumerate() {
        let path = format!("{path}.pluginConfig[{index}]");
        if section.plugin_config[..index].iter().any(|earlier| earlier.name == config.name) {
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

    if let Some(kind) = args.get("kind").and_then(Value::as_str)
        && kind != format!("{name}Args")
    {
        errors.general(format_args!(
            "decoding .{path}: args for plugin {name} were not of type {name}Args.{GROUP}, got {kind}.{GROUP}"
        ));
        return;
    }

    // Only the plugin knows its arguments. Its other errors have no field path, and are reported when the profile is
    // built.
    if let Err(Error::PluginArgs { complaints: arg_errors, .. }) = registry.build(name, args) {
        errors.nest(format_args!("{path}.args"), arg_errors);
    }
}

fn validate_not_removed(path: &str, name: &str, errors: &mut FieldErrors) {
    if REMOVED_PLUGINS.contains(&name) {
        let reason = format!(
            "was invalid in version {API_VERSION:?} (KubeSchedulerConfiguration is version {API_VERSION:?})"
        );
        errors.invalid(path, format_args!("{name:?}"), reason);
    }
}

fn validate_extenders(sections: &[ExtenderSection], errors: &mut FieldErrors) {
    // A resource may be managed by only one of all extenders.
    let mut seen_resources = Vec::new();

    for (index, section) in sections.iter().enumerate() {
        let path = format!("extenders[{index}]");
        if !section.prioritize_verb.is_empty() && section.weight <= 0 {
            let reason = "must have a positive weight applied to it";
            errors.invalid(format_args!("{path}.weight"), section.weight, reason);
        }

        for (resource_index, resource) in section.managed_resources.iter().enumerate() {
            let field = format!("{path}.managedResources[{resource_index}].name");
            let name = resource.name.as_str();
            validate_extended_resource_name(&field, name, errors);
            if seen_resources.contains(&name) {
                errors.invalid(&field, format_args!("{name:?}"), "duplicate extender managed resource name");
            }
            seen_resources.push(name);
        }
    }

    let binders = sections.iter().filter(|section| !section.bind_verb.is_empty()).count();
    if binders > 1 {
        errors.invalid(
            "extenders",
            format_args!("\"found {binders} extenders implementing bind\""),
            "only one extender can implement bind",
        );
    }
}

fn validate_extended_resource_name(field: &str, name: &str, errors: &mut FieldErrors) {
    let syntax_errors = names::label_key(name);
    for reason in &syntax_errors {
        errors.invalid(field, format_args!("{name:?}"), reason);
    }

    // A malformed name gets only its syntax errors.
    if syntax_errors.is_empty() && !is_extended_resource_name(name) {
        errors.invalid(field, format_args!("{name:?}"), "is an invalid extended resource name");
    }
}

/// Returns whether `name` is an extended resource: `domain/name` outside `kubernetes.io`, and without the
/// quota prefix `requests.`.
fn is_extended_resource_name(name: &str) -> bool {
    let Some((domain, _)) = name.split_once('/') else { return false };
    !domain.is_empty() && !domain.ends_with("kubernetes.io") && !name.starts_with("requests.")
}

fn validate_percentage(field: &str, value: Option<i32>, errors: &mut FieldErrors) {
    if let Some(value) = value
        && !(0..=100).contains(&value)
    {
        errors.invalid(field, value, "not in valid range [0-100]");
    }
}

fn validate_positive(field: &str, value: SignedDuration, errors: &mut FieldErrors) {
    if !value.is_positive() {
        errors.invalid(field, quoted(value), "must be greater than zero");
    }
}

fn validate_required(field: &str, value: &str, errors: &mut FieldErrors) {
    if value.is_empty() {
        errors.required(field, "");
    }
}

/// Formats a duration as upstream does in an error, such as `"1m30s"`.
fn quoted(value: SignedDuration) -> String {
    format!("{:?}", duration::format(value))
}
