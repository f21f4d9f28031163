//! Validates `StatefulSet` objects.

use kube_api_schema::field::{FieldError, invalid_struct};
use serde_json::{Value, json};

use super::check::FieldConstraint::{Format, NotNegative, Satisfies, Supported, Update, When, With};
use super::workload::{
    STRATEGY_FIELDS, int_or_percent_value, validate_at_most_100_percent, validate_int_or_percent,
    validate_long_running_template,
};
use super::{
    ErrorList, FieldPath, FieldRule, WorkloadKind, is_new, items, names, pvc, text,
    validate_workload_selector, volume,
};

pub(super) const STATEFUL_SET: &[FieldRule] = &[
    (
        "spec.podManagementPolicy",
        Satisfies(|it| it == "OrderedReady" || it == "Parallel", "must be 'OrderedReady' or 'Parallel'"),
    ),
    ("spec.updateStrategy", With(validate_update_strategy)),
    ("spec.persistentVolumeClaimRetentionPolicy.whenDeleted|whenScaled", Supported(&["Retain", "Delete"])),
    ("", When(is_new, &[("spec.volumeClaimTemplates[].spec", With(pvc::validate_claim_spec))])),
    ("spec.replicas|minReadySeconds", NotNegative),
    ("spec.ordinals.start", NotNegative),
    ("", When(is_new, &[("spec.serviceName", Format(names::dns1123_label))])),
    ("spec", With(validate_selector_and_template)),
    ("spec", Update(validate_spec_update)),
];

/// Pod fields that the `StatefulSet` controller overwrites, so errors in the template are ignored.
const OVERWRITTEN_FIELDS: [&str; 2] = ["spec.template.spec.hostname", "spec.template.spec.subdomain"];

/// The mutable fields of a `StatefulSet` spec.
const MUTABLE_FIELDS: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

fn validate_selector_and_template(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    validate_workload_selector(errors, spec, WorkloadKind::StatefulSet);

    // Each claim template becomes a volume of the pods, so its name must be valid for one and containers may mount it.
    let claims = json!({"volumes": pvc::claim_template_volumes(spec)});
    volume::validate_volumes(errors, &claims, &path.child("template.spec"));
    validate_long_running_template(errors, spec, "StatefulSet", items(&claims, "volumes"));

    errors.0.retain(|error| !OVERWRITTEN_FIELDS.contains(&error.path.as_str()));
}

fn validate_update_strategy(errors: &mut ErrorList, strategy: &Value, path: &FieldPath<'_>) {
    let rolling = strategy.get("rollingUpdate");
    match (text(strategy, "type"), rolling) {
        ("RollingUpdate", Some(rolling)) => {
            let path = path.child("rollingUpdate");
            errors.nonnegative(rolling, &path, "partition");
            if let Some(unavailable) = rolling.get("maxUnavailable") {
                let path = path.child("maxUnavailable");
                validate_int_or_percent(errors, unavailable, &path);
                if int_or_percent_value(unavailable) == 0 {
                    errors.add(FieldError::invalid(path, unavailable.clone(), "cannot be 0"));
                }
                validate_at_most_100_percent(errors, unavailable, &path);
            }
        }
        ("OnDelete", Some(rolling)) => {
            let detail = "only allowed for updateStrategy 'RollingUpdate'";
            errors.add(FieldError::invalid(path.child("rollingUpdate"), rolling.clone(), detail));
        }
        ("RollingUpdate" | "OnDelete", None) => {}
        _ => {
            let detail = "must be 'RollingUpdate' or 'OnDelete'";
            errors.add(invalid_struct(path, &STRATEGY_FIELDS, strategy, detail));
        }
    }
}

fn immutable_fields(spec: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let fields = spec.as_object().into_iter().flatten();
    fields.filter(|(field, _)| !MUTABLE_FIELDS.contains(&field.as_str()))
}

fn validate_spec_update(new: &Value, old: &Value) -> Vec<FieldError> {
    if immutable_fields(new).eq(immutable_fields(old)) {
        return Vec::new();
    }
    let detail = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
        'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are \
        forbidden";
    vec![FieldError::forbidden("spec", detail)]
}
