//! Pods and pod templates.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::annotations::{annotations, kept, match_fields};
use super::check::Check::{
    Forbidden, Format, Known, MaxBytes, OneOf, Required, Text, Update, When, With, Within,
};
use super::container::{Pod, containers};
use super::label_keys::label_keys;
use super::requirements::{Owner, covers_containers, requirements};
use super::volume::volumes;
use super::{
    Check, Checks, Errors, Line, Path, Reach, SPEC, affinity, classes, each, formats, has, is_new, is_true,
    names, number, pod_spec, pod_update, security, text, windows,
};
use crate::kinds::metadata;

pub(super) const POD: &[Line] = &[
    ("", With(pod)),
    ("spec.volumes[].image.reference", Required("")),
    ("", When(is_new, NEW)),
    ("metadata.annotations", Update(kept)),
    ("", Update(pod_update::pod_update)),
];

const NEW: &[Line] = &[
    ("spec.ephemeralContainers", Forbidden("cannot be set on create")),
    ("spec", When(|spec| has(spec, "schedulingGates"), &[("nodeName", GATED)])),
    ("", With(match_fields)),
];
const GATED: Check = Forbidden("cannot be set until all schedulingGates have been cleared");

const OVERRIDE: &[Line] = &[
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
    ("hostnameOverride", Text(names::dns1123_subdomain)),
];

static POLICIES: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("restartPolicy", OneOf(&["Always", "OnFailure", "Never"])),
        ("dnsPolicy", OneOf(&["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"])),
    ])
});

static NAMES: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("", When(|spec| has(spec, "hostnameOverride"), OVERRIDE)),
        ("serviceAccountName", Format(names::dns1123_subdomain)),
        ("nodeName", Format(names::dns1123_subdomain)),
        ("activeDeadlineSeconds", Within(1, i32::MAX as i64)),
        ("hostname", Format(names::dns1123_label)),
        ("subdomain", Format(names::dns1123_label)),
    ])
});

static CLASSES: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("hostAliases[].ip", Text(formats::ip)),
        ("hostAliases[].hostnames[]", Text(names::dns1123_subdomain)),
        ("priorityClassName", Format(names::dns1123_subdomain)),
        ("runtimeClassName", Text(names::dns1123_subdomain)),
        ("preemptionPolicy", Known(&["PreemptLowerPriority", "Never"])),
        ("overhead", With(classes::overhead)),
    ])
});

fn pod(errors: &mut Errors, object: &Value, path: &Path<'_>) {
    annotations(errors, object, &path.to("metadata.annotations"));
    match object.field("spec") {
        Some(spec) => pod_spec(errors, spec, SPEC, &Scope { is_pod: true, claims: &[] }),
        None => errors.add(FieldError::required("spec.containers", "")),
    }
}

/// A template that is an object of its own.
pub(super) fn lone_template(errors: &mut Errors, value: &Value, path: &Path<'_>) {
    template(errors, value, path, &[]);
}

/// A pod template: labels, annotations and specification. `claims`: volumes that its pods get besides their own.
pub(super) fn template(errors: &mut Errors, template: &Value, path: &Path<'_>, claims: &[Value]) {
    let at = |pointer: &str| template.at(pointer);
    errors.0.extend(metadata::labels(at("/metadata/labels"), &path.to("labels")));
    errors.0.extend(metadata::annotations(at("/metadata/annotations"), &path.to("annotations")));
    annotations(errors, template, &path.to("annotations"));
    match template.field("spec") {
        Some(spec) => pod_spec(errors, spec, &path.to("spec"), &Scope { is_pod: false, claims }),
        None => errors.add(FieldError::required(path.to("spec.containers"), "")),
    }
    if has(&template["spec"], "ephemeralContainers") {
        let detail = "ephemeral containers not allowed in pod template";
        errors.add(FieldError::forbidden(path.to("spec.ephemeralContainers"), detail));
    }
}

/// Whose specification it is.
struct Scope<'v> {
    /// A pod's, and not a template's.
    is_pod: bool,
    /// Volumes that are not in the specification.
    claims: &'v [Value],
}

fn pod_spec(errors: &mut Errors, spec: &Value, path: &Path<'_>, scope: &Scope<'_>) {
    let mut volumes = volumes(errors, spec, path);
    volumes.extend(scope.claims.iter().map(|claim| (text(claim, "name"), claim)));
    let pod = Pod {
        volumes,
        claims: resource_claims(errors, spec, path),
        grace: number(spec, "terminationGracePeriodSeconds"),
        host_users: spec.field("hostUsers") != Some(&Value::Bool(false)),
        is_pod: scope.is_pod,
        restart_policy: text(spec, "restartPolicy"),
    };
    containers(errors, spec, path, &pod);
    if spec.at("/os/name").is_some_and(|name| name == "windows") && spec.field("resources").is_some() {
        errors.add(FieldError::forbidden(path.to("resources"), "may not be set for a windows pod"));
    } else if let Some(resources) = spec.field("resources") {
        requirements(errors, resources, &path.to("resources"), &Owner::Pod);
        covers_containers(errors, spec, &path.to("resources"));
    }
    pod_spec::ports_on_host(errors, spec, path, scope.is_pod);
    POLICIES.apply(errors, spec, path);
    errors.0.extend(metadata::labels(spec.field("nodeSelector"), &path.to("nodeSelector")));
    security::pod(errors, spec, path);
    affinity::affinity(errors, spec, path);
    pod_spec::dns_config(errors, spec, path);
    pod_spec::gates(errors, spec, path);
    affinity::spread(errors, spec, path);
    label_keys(errors, spec, path);
    windows::host_process(errors, spec, path);
    security::own_users(errors, spec, path);
    NAMES.apply(errors, spec, path);
    pod_spec::tolerations(errors, spec, path);
    CLASSES.apply(errors, spec, path);
    windows::system(errors, spec, path);
}

/// Claims for devices; answers their names.
fn resource_claims<'v>(errors: &mut Errors, spec: &'v Value, path: &Path<'_>) -> BTreeSet<&'v str> {
    let mut seen = BTreeSet::new();
    for (path, claim) in each(spec, path, "resourceClaims") {
        let name = text(claim, "name");
        if errors.required(claim, &path, "name") {
            errors.format(&path, "name", name, names::dns1123_label);
            if !seen.insert(name) {
                errors.add(FieldError::duplicate(path.to("name"), name));
            }
        }
        let sources = ["resourceClaimName", "resourceClaimTemplateName"];
        let detail = match sources.iter().filter(|source| claim.get(**source).is_some()).count() {
            0 => "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
            1 => "",
            _ => "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified",
        };
        if !detail.is_empty() {
            let fields = ["name", sources[0], sources[1]];
            errors.add(FieldError::invalid_struct(path, &fields, claim, detail));
        }
        for source in sources.into_iter().filter(|source| claim.field(source).is_some()) {
            errors.format(&path, source, text(claim, source), names::dns1123_subdomain);
        }
    }
    seen
}
