//! Validates pods and pod templates.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::{FieldError, invalid_struct};
use serde_json::Value;

use super::annotations::{
    MIRROR_POD_ANNOTATION, validate_annotations_match_fields, validate_annotations_update,
    validate_pod_annotations,
};
use super::check::FieldConstraint::{
    Forbidden, Format, InRange, MaxBytes, OneOf, OneOfIfSet, Required, StrictFormat, Update, When, With,
    WithIfChanged,
};
use super::container::{ContainerValidationContext, validate_containers};
use super::label_keys::validate_label_keys;
use super::requirements::{
    ResourceRequirementsLevel, validate_pod_resource_consistency, validate_resource_requirements,
};
use super::volume::{validate_ephemeral_claim_names, validate_volumes};
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, FieldRule, JsonLookupExt, affinity, classes,
    each, formats, has, is_new, is_true, names, number, pod_spec, pod_update, security, text, windows,
};
use crate::kinds::metadata;

pub(super) const POD: &[FieldRule] = &[
    ("", With(validate_pod)),
    ("spec", WithIfChanged(validate_spec_of_pod)),
    ("spec.volumes[].image.reference", Required("")),
    ("", With(validate_ephemeral_claim_names)),
    (
        "",
        When(
            is_mirror_pod,
            &[("spec.resourceClaims", Forbidden("static pods do not support resource claims"))],
        ),
    ),
    ("", When(is_new, ON_CREATE)),
    ("metadata.annotations", Update(validate_annotations_update)),
    ("", Update(pod_update::pod_update)),
];

const ON_CREATE: &[FieldRule] = &[
    ("spec.ephemeralContainers", Forbidden("cannot be set on create")),
    ("spec", When(|spec| has(spec, "schedulingGates"), &[("nodeName", FORBIDDEN_WHILE_GATED)])),
    ("", With(validate_annotations_match_fields)),
];
const FORBIDDEN_WHILE_GATED: FieldConstraint =
    Forbidden("cannot be set until all schedulingGates have been cleared");

const HOSTNAME_OVERRIDE: &[FieldRule] = &[
    (
        "",
        When(
            |spec| is_true(spec, "setHostnameAsFQDN"),
            &[("hostnameOverride", Forbidden("may not be specified when setHostnameAsFQDN is true"))],
        ),
    ),
    (
        "",
        When(
            |spec| is_true(spec, "hostNetwork"),
            &[("hostnameOverride", Forbidden("may not be specified when hostNetwork is true"))],
        ),
    ),
    ("hostnameOverride", MaxBytes(64)),
    ("hostnameOverride", StrictFormat(names::dns1123_subdomain)),
];

static POLICIES: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("restartPolicy", OneOf(&["Always", "OnFailure", "Never"])),
        ("dnsPolicy", OneOf(&["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"])),
    ])
});

static NAMES: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("", When(|spec| has(spec, "hostnameOverride"), HOSTNAME_OVERRIDE)),
        ("serviceAccountName", Format(names::dns1123_subdomain)),
        ("nodeName", Format(names::dns1123_subdomain)),
        ("activeDeadlineSeconds", InRange(1, i32::MAX as i64)),
        ("hostname", Format(names::dns1123_label)),
        ("subdomain", Format(names::dns1123_label)),
    ])
});

static CLASSES: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("hostAliases[].ip", StrictFormat(formats::ip)),
        ("hostAliases[].hostnames[]", StrictFormat(names::dns1123_subdomain)),
        ("priorityClassName", Format(names::dns1123_subdomain)),
        ("runtimeClassName", StrictFormat(names::dns1123_subdomain)),
        ("preemptionPolicy", OneOfIfSet(&["PreemptLowerPriority", "Never"])),
        ("overhead", With(classes::validate_overhead)),
    ])
});

fn is_mirror_pod(pod: &Value) -> bool {
    has(&pod["metadata"]["annotations"], MIRROR_POD_ANNOTATION)
}

fn validate_pod(errors: &mut ErrorList, object: &Value, path: &FieldPath<'_>) {
    validate_pod_annotations(errors, object, &path.child("metadata.annotations"));
    if object["spec"].is_null() {
        errors.add(FieldError::required("spec.containers", ""));
    }
}

fn validate_spec_of_pod(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    validate_pod_spec(errors, spec, path, &PodSpecValidationContext { is_pod: true, claims: &[] });
}

/// Validates the template of a PodTemplate object.
pub(super) fn validate_standalone_template(errors: &mut ErrorList, value: &Value, path: &FieldPath<'_>) {
    validate_pod_template(errors, value, path, &[]);
}

/// Validates a pod template's labels, annotations and spec. `claims` are the extra volumes that its pods get
/// from `volumeClaimTemplates`.
pub(super) fn validate_pod_template(
    errors: &mut ErrorList,
    template: &Value,
    path: &FieldPath<'_>,
    claims: &[Value],
) {
    let labels = template.at("/metadata/labels");
    let annotations = template.at("/metadata/annotations");
    errors.0.extend(metadata::validate_labels(labels, &path.child("labels")));
    errors.0.extend(metadata::validate_annotations(annotations, &path.child("annotations")));
    validate_pod_annotations(errors, template, &path.child("annotations"));

    let context = PodSpecValidationContext { is_pod: false, claims };
    match template.field("spec") {
        Some(spec) => validate_pod_spec(errors, spec, &path.child("spec"), &context),
        None => errors.add(FieldError::required(path.child("spec.containers"), "")),
    }

    validate_annotations_match_fields(errors, template, path);
    if has(&template["spec"], "ephemeralContainers") {
        let detail = "ephemeral containers not allowed in pod template";
        errors.add(FieldError::forbidden(path.child("spec.ephemeralContainers"), detail));
    }
}

/// The context in which a pod spec is validated.
struct PodSpecValidationContext<'v> {
    /// Whether the spec belongs to a pod rather than a template.
    is_pod: bool,
    /// The extra volumes from a StatefulSet's `volumeClaimTemplates`, which are not in the spec.
    claims: &'v [Value],
}

fn validate_pod_spec(
    errors: &mut ErrorList,
    spec: &Value,
    path: &FieldPath<'_>,
    context: &PodSpecValidationContext<'_>,
) {
    // Volumes and resource claims come first, because containers refer to them by name.
    let mut volumes = validate_volumes(errors, spec, path);
    volumes.extend(context.claims.iter().map(|claim| (text(claim, "name"), claim)));
    let claims = validate_resource_claims(errors, spec, path);

    let pod = ContainerValidationContext {
        volumes,
        claims,
        grace_period: number(spec, "terminationGracePeriodSeconds"),
        host_users: spec.field("hostUsers") != Some(&Value::Bool(false)),
        is_pod: context.is_pod,
        restart_policy: text(spec, "restartPolicy"),
    };
    validate_containers(errors, spec, path, &pod);

    // Clients see the errors in the order of these calls, so they are not grouped by topic.
    validate_pod_resources(errors, spec, &path.child("resources"));
    pod_spec::validate_host_network_ports(errors, spec, path, context.is_pod);
    POLICIES.apply(errors, spec, path);
    errors.0.extend(metadata::validate_labels(spec.field("nodeSelector"), &path.child("nodeSelector")));
    security::validate_pod_security_context(errors, spec, path);
    affinity::validate_affinity(errors, spec, path);
    pod_spec::validate_dns_config(errors, spec, path);
    pod_spec::validate_pod_gates(errors, spec, path);
    affinity::validate_topology_spread(errors, spec, path);
    validate_label_keys(errors, spec, path);
    windows::validate_host_process(errors, spec, path);
    security::validate_host_users(errors, spec, path);
    NAMES.apply(errors, spec, path);
    pod_spec::validate_tolerations(errors, spec, path);
    CLASSES.apply(errors, spec, path);
    windows::validate_pod_os(errors, spec, path);
}

/// Validates a pod's `resourceClaims` and returns their names.
fn validate_resource_claims<'v>(
    errors: &mut ErrorList,
    spec: &'v Value,
    path: &FieldPath<'_>,
) -> BTreeSet<&'v str> {
    let mut seen = BTreeSet::new();
    for (path, claim) in each(spec, path, "resourceClaims") {
        let name = text(claim, "name");
        if errors.required(claim, &path, "name") {
            errors.check_format(&path, "name", name, names::dns1123_label);
            if !seen.insert(name) {
                errors.add(FieldError::duplicate(path.child("name"), name));
            }
        }
        validate_resource_claim_source(errors, claim, &path);
    }
    seen
}

/// Validates that a pod's resource claim names either a ResourceClaim or a template.
fn validate_resource_claim_source(errors: &mut ErrorList, claim: &Value, path: &FieldPath<'_>) {
    const FIELDS: [&str; 3] = ["name", "resourceClaimName", "resourceClaimTemplateName"];

    let has_claim = claim.field("resourceClaimName").is_some();
    let has_template = claim.field("resourceClaimTemplateName").is_some();
    if has_claim && has_template {
        let detail = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified";
        errors.add(invalid_struct(path, &FIELDS, claim, detail));
    } else if !has_claim && !has_template {
        let detail = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`";
        errors.add(invalid_struct(path, &FIELDS, claim, detail));
    }

    for key in ["resourceClaimName", "resourceClaimTemplateName"] {
        if claim.field(key).is_some() {
            errors.check_format(path, key, text(claim, key), names::dns1123_subdomain);
        }
    }
}

/// Validates a spec's pod-level `resources`, which are at `path`.
fn validate_pod_resources(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let Some(resources) = spec.field("resources") else { return };
    if spec["os"]["name"] == "windows" {
        errors.add(FieldError::forbidden(path, "may not be set for a windows pod"));
        return;
    }
    validate_resource_requirements(errors, resources, path, &ResourceRequirementsLevel::Pod);
    validate_pod_resource_consistency(errors, spec, path);
}
