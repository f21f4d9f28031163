//! Stateful sets.

use kube_api_schema::field::FieldError;
use serde_json::{Value, json};

use super::check::Check::{Format, Must, NotNegative, Supported, Update, When, With};
use super::workload::{STRATEGY, always_running, amount, int_or_percent, not_above_all};
use super::{Errors, Line, Path, claim, is_new, items, names, selector_of_template, text, volume};

pub(super) const STATEFUL_SET: &[Line] = &[
    (
        "spec.podManagementPolicy",
        Must(|it| it == "OrderedReady" || it == "Parallel", "must be 'OrderedReady' or 'Parallel'"),
    ),
    ("spec.updateStrategy", With(stateful_strategy)),
    ("spec.persistentVolumeClaimRetentionPolicy.whenDeleted|whenScaled", Supported(&["Retain", "Delete"])),
    ("", When(is_new, &[("spec.volumeClaimTemplates[].spec", With(claim::claim_spec))])),
    ("spec.replicas|minReadySeconds", NotNegative),
    ("spec.ordinals.start", NotNegative),
    ("", When(is_new, &[("spec.serviceName", Format(names::dns1123_label))])),
    ("spec", With(pods)),
    ("spec", Update(changes)),
];

fn pods(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    selector_of_template(errors, spec, "statefulset");
    let claims = json!({"volumes": claim::volumes(spec)});
    volume::volumes(errors, &claims, &path.to("template.spec"));
    always_running(errors, spec, "StatefulSet", items(&claims, "volumes"));
    errors.0.retain(|error| !OVERWRITTEN.contains(&error.path.as_str()));
}

/// What the controller gives to each pod, whatever the template says.
const OVERWRITTEN: [&str; 2] = ["spec.template.spec.hostname", "spec.template.spec.subdomain"];

fn stateful_strategy(errors: &mut Errors, strategy: &Value, path: &Path<'_>) {
    let rolling = strategy.get("rollingUpdate");
    match (text(strategy, "type"), rolling) {
        ("RollingUpdate", Some(rolling)) => {
            let path = path.to("rollingUpdate");
            errors.nonnegative(rolling, &path, "partition");
            if let Some(unavailable) = rolling.get("maxUnavailable") {
                let path = path.to("maxUnavailable");
                int_or_percent(errors, unavailable, &path);
                if amount(unavailable) == 0 {
                    errors.add(FieldError::invalid(path, unavailable.clone(), "cannot be 0"));
                }
                not_above_all(errors, unavailable, &path);
            }
        }
        ("OnDelete", Some(rolling)) => {
            let detail = "only allowed for updateStrategy 'RollingUpdate'";
            errors.add(FieldError::invalid(path.to("rollingUpdate"), rolling.clone(), detail));
        }
        ("RollingUpdate" | "OnDelete", None) => {}
        _ => {
            let detail = "must be 'RollingUpdate' or 'OnDelete'";
            errors.add(FieldError::invalid_struct(path, &STRATEGY, strategy, detail));
        }
    }
}

/// What of a stateful set may change.
const CHANGEABLE: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

fn changes(new: &Value, old: &Value) -> Vec<FieldError> {
    let fixed = |spec| {
        let fields = Value::as_object(spec).into_iter().flatten();
        fields.filter(|(field, _)| !CHANGEABLE.contains(&field.as_str()))
    };
    if fixed(new).eq(fixed(old)) {
        return Vec::new();
    }
    let detail = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
        'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are \
        forbidden";
    vec![FieldError::forbidden("spec", detail)]
}
