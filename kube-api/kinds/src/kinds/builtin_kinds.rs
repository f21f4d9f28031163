//! The table of Kubernetes' built-in kinds.

use std::borrow::Cow;
use std::sync::Arc;

use kube_api_schema::Level::{self, V1_36, V1_37};
use kube_api_schema::schema;
use kube_api_schema::schema::SchemaRef;
use kube_api_values::names::NameRule;

use super::kind::CowStr;
use super::{Kind, NoHooks, ScalePaths, Scope, SelectableField, StorageKey, Subresource, rules};
use crate::columns::Printer;

/// A kind's properties, one letter each: `C` cluster-scoped, `G` tracks `metadata.generation`, `V` virtual
/// (create only), `R` virtual (read only), `L` names are RFC 1123 labels, `S` names are RFC 1035 labels, `P`
/// names are path segments, `D` no deletecollection.
type KindPropertyLetters = &'static str;

/// One built-in kind: group/version, kind, plural, short names, categories, flags, subresources, selectable fields.
type BuiltinKindDef = (
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    KindPropertyLetters,
    &'static str,
    &'static str,
);

const POD_SUBRESOURCES: &str =
    "attach binding ephemeralcontainers eviction exec log portforward proxy resize status";
const POD_FIELDS: &str = "spec.nodeName spec.restartPolicy spec.schedulerName spec.serviceAccountName \
    spec.hostNetwork:false status.phase status.podIP status.nominatedNodeName";
const EVENT_FIELDS: &str = "involvedObject.kind involvedObject.namespace involvedObject.name involvedObject.uid \
    involvedObject.apiVersion involvedObject.resourceVersion involvedObject.fieldPath reason reportingComponent \
    source=source.component:/reportingComponent type";
const EVENT_V1_FIELDS: &str = "regarding.kind=involvedObject.kind regarding.namespace=involvedObject.namespace \
    regarding.name=involvedObject.name regarding.uid=involvedObject.uid \
    regarding.apiVersion=involvedObject.apiVersion regarding.resourceVersion=involvedObject.resourceVersion \
    regarding.fieldPath=involvedObject.fieldPath reason reportingController=reportingComponent type";

/// The built-in kinds of Kubernetes 1.35.
#[rustfmt::skip]
const BASE_KINDS: &[BuiltinKindDef] = &[
    ("v1", "Binding", "bindings", "", "", "V", "", ""),
    ("v1", "ComponentStatus", "componentstatuses", "cs", "", "CR", "", ""),
    ("v1", "ConfigMap", "configmaps", "cm", "", "", "", ""),
    ("v1", "Endpoints", "endpoints", "ep", "", "", "", ""),
    ("v1", "Event", "events", "ev", "", "P", "", EVENT_FIELDS),
    ("v1", "LimitRange", "limitranges", "limits", "", "", "", ""),
    ("v1", "Namespace", "namespaces", "ns", "", "CLD", "finalize status", "status.phase"),
    ("v1", "Node", "nodes", "no", "", "C", "proxy status", "spec.unschedulable:false"),
    ("v1", "PersistentVolumeClaim", "persistentvolumeclaims", "pvc", "", "", "status", ""),
    ("v1", "PersistentVolume", "persistentvolumes", "pv", "", "C", "status", ""),
    ("v1", "Pod", "pods", "po", "all", "G", POD_SUBRESOURCES, POD_FIELDS),
    ("v1", "PodTemplate", "podtemplates", "", "", "G", "", ""),
    ("v1", "ReplicationController", "replicationcontrollers", "rc", "all", "G", "scale status", "status.replicas:0"),
    ("v1", "ResourceQuota", "resourcequotas", "quota", "", "", "status", ""),
    ("v1", "Secret", "secrets", "", "", "", "", "type"),
    ("v1", "ServiceAccount", "serviceaccounts", "sa", "", "", "token", ""),
    ("v1", "Service", "services", "svc", "all", "S", "proxy status", "spec.clusterIP spec.type"),
    ("apiregistration.k8s.io/v1", "APIService", "apiservices", "", "api-extensions", "CP", "status", ""),
    ("apps/v1", "ControllerRevision", "controllerrevisions", "", "", "", "", ""),
    ("apps/v1", "DaemonSet", "daemonsets", "ds", "all", "G", "status", ""),
    ("apps/v1", "Deployment", "deployments", "deploy", "all", "G", "scale status", ""),
    ("apps/v1", "ReplicaSet", "replicasets", "rs", "all", "G", "scale status", "status.replicas:0"),
    ("apps/v1", "StatefulSet", "statefulsets", "sts", "all", "GL", "scale status", "status.successful"),
    ("events.k8s.io/v1", "Event", "events", "ev", "", "", "", EVENT_V1_FIELDS),
    ("authentication.k8s.io/v1", "SelfSubjectReview", "selfsubjectreviews", "", "", "CV", "", ""),
    ("authentication.k8s.io/v1", "TokenReview", "tokenreviews", "", "", "CV", "", ""),
    ("authorization.k8s.io/v1", "LocalSubjectAccessReview", "localsubjectaccessreviews", "", "", "V", "", ""),
    ("authorization.k8s.io/v1", "SelfSubjectAccessReview", "selfsubjectaccessreviews", "", "", "CV", "", ""),
    ("authorization.k8s.io/v1", "SelfSubjectRulesReview", "selfsubjectrulesreviews", "", "", "CV", "", ""),
    ("authorization.k8s.io/v1", "SubjectAccessReview", "subjectaccessreviews", "", "", "CV", "", ""),
    ("autoscaling/v2", "HorizontalPodAutoscaler", "horizontalpodautoscalers", "hpa", "all", "", "status", ""),
    ("autoscaling/v1", "HorizontalPodAutoscaler", "horizontalpodautoscalers", "hpa", "all", "", "status", ""),
    ("batch/v1", "CronJob", "cronjobs", "cj", "all", "G", "status", ""),
    ("batch/v1", "Job", "jobs", "", "all", "G", "status", "status.successful=status.succeeded:0"),
    ("certificates.k8s.io/v1", "CertificateSigningRequest", "certificatesigningrequests", "csr", "", "CP", "approval status", "spec.signerName"),
    ("networking.k8s.io/v1", "IngressClass", "ingressclasses", "", "", "CG", "", ""),
    ("networking.k8s.io/v1", "Ingress", "ingresses", "ing", "", "G", "status", ""),
    ("networking.k8s.io/v1", "IPAddress", "ipaddresses", "ip", "", "CP", "", ""),
    ("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies", "netpol", "", "G", "", ""),
    ("networking.k8s.io/v1", "ServiceCIDR", "servicecidrs", "", "", "C", "status", ""),
    ("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets", "pdb", "", "GP", "status", ""),
    ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", "clusterrolebindings", "", "", "CP", "", ""),
    ("rbac.authorization.k8s.io/v1", "ClusterRole", "clusterroles", "", "", "CP", "", ""),
    ("rbac.authorization.k8s.io/v1", "RoleBinding", "rolebindings", "", "", "P", "", ""),
    ("rbac.authorization.k8s.io/v1", "Role", "roles", "", "", "P", "", ""),
    ("storage.k8s.io/v1", "CSIDriver", "csidrivers", "", "", "C", "", ""),
    ("storage.k8s.io/v1", "CSINode", "csinodes", "", "", "C", "", ""),
    ("storage.k8s.io/v1", "CSIStorageCapacity", "csistoragecapacities", "", "", "", "", ""),
    ("storage.k8s.io/v1", "StorageClass", "storageclasses", "sc", "", "C", "", ""),
    ("storage.k8s.io/v1", "VolumeAttachment", "volumeattachments", "", "", "C", "status", ""),
    ("storage.k8s.io/v1", "VolumeAttributesClass", "volumeattributesclasses", "vac", "", "C", "", ""),
    ("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", "mutatingwebhookconfigurations", "", "api-extensions", "CG", "", ""),
    ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", "validatingadmissionpolicies", "", "api-extensions", "CG", "status", ""),
    ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings", "", "api-extensions", "CG", "", ""),
    ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "validatingwebhookconfigurations", "", "api-extensions", "CG", "", ""),
    ("admissionregistration.k8s.io/v1beta1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies", "", "api-extensions", "CG", "", ""),
    ("admissionregistration.k8s.io/v1beta1", "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings", "", "api-extensions", "CG", "", ""),
    ("apiextensions.k8s.io/v1", "CustomResourceDefinition", "customresourcedefinitions", "crd crds", "api-extensions", "CG", "status", ""),
    ("scheduling.k8s.io/v1", "PriorityClass", "priorityclasses", "pc", "", "CG", "", ""),
    ("scheduling.k8s.io/v1alpha1", "Workload", "workloads", "", "", "G", "", ""),
    ("coordination.k8s.io/v1", "Lease", "leases", "", "", "", "", ""),
    ("node.k8s.io/v1", "RuntimeClass", "runtimeclasses", "", "", "C", "", ""),
    ("discovery.k8s.io/v1", "EndpointSlice", "endpointslices", "", "", "G", "", ""),
    ("resource.k8s.io/v1", "DeviceClass", "deviceclasses", "", "", "CG", "", ""),
    ("resource.k8s.io/v1", "ResourceClaim", "resourceclaims", "", "", "", "status", ""),
    ("resource.k8s.io/v1", "ResourceClaimTemplate", "resourceclaimtemplates", "", "", "", "", ""),
    ("resource.k8s.io/v1", "ResourceSlice", "resourceslices", "", "", "CG", "", "spec.driver spec.nodeName"),
    ("flowcontrol.apiserver.k8s.io/v1", "FlowSchema", "flowschemas", "", "", "CG", "status", ""),
    ("flowcontrol.apiserver.k8s.io/v1", "PriorityLevelConfiguration", "prioritylevelconfigurations", "", "", "CG", "status", ""),
];

/// The kinds that later Kubernetes versions add or change; a row replaces an earlier row with the same name.
/// A row is omitted from a version that has no schema for it, as `Workload` is from 1.36 on.
#[rustfmt::skip]
const VERSIONED_KINDS: &[(Level, BuiltinKindDef)] = &[
    (V1_36, ("v1", "Service", "services", "svc", "all", "L", "proxy status", "spec.clusterIP spec.type")),
    (V1_36, ("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies", "", "api-extensions", "CG", "", "")),
    (V1_36, ("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings", "", "api-extensions", "CG", "", "")),
    (V1_37, ("autoscaling/v2", "HorizontalPodAutoscaler", "horizontalpodautoscalers", "hpa", "all", "G", "status", "")),
    (V1_37, ("autoscaling/v1", "HorizontalPodAutoscaler", "horizontalpodautoscalers", "hpa", "all", "G", "status", "")),
    (V1_37, ("certificates.k8s.io/v1", "ClusterTrustBundle", "clustertrustbundles", "", "", "CP", "", "spec.signerName")),
    (V1_37, ("certificates.k8s.io/v1", "PodCertificateRequest", "podcertificaterequests", "", "", "", "status", "spec.signerName spec.podName spec.nodeName")),
    (V1_37, ("resource.k8s.io/v1", "DeviceTaintRule", "devicetaintrules", "", "", "CG", "status", "")),
    (V1_37, ("resource.k8s.io/v1", "ResourceSlice", "resourceslices", "", "", "CG", "", "spec.driver spec.nodeName spec.pool.name")),
    (V1_37, ("storagemigration.k8s.io/v1", "StorageVersionMigration", "storageversionmigrations", "", "", "C", "status", "")),
];

/// The kinds that are served only if they are enabled explicitly.
#[rustfmt::skip]
const OPTIONAL_KINDS: &[BuiltinKindDef] = &[
    ("storagemigration.k8s.io/v1beta1", "StorageVersionMigration", "storageversionmigrations", "", "", "C", "status", ""),
];

/// Each subresource's name, verbs, group/version and kind; `=` means the same as the parent resource.
const SUBRESOURCES: &[(&str, &str, &str, &str)] = &[
    ("approval", "get patch update", "=", "="),
    ("attach", "create get", "v1", "PodAttachOptions"),
    ("binding", "create", "v1", "Binding"),
    ("ephemeralcontainers", "get patch update", "=", "="),
    ("eviction", "create", "policy/v1", "Eviction"),
    ("exec", "create get", "v1", "PodExecOptions"),
    ("finalize", "update", "=", "="),
    ("log", "get", "=", "="),
    ("portforward", "create get", "v1", "PodPortForwardOptions"),
    ("proxy", "create delete get patch update", "v1", "ProxyOptions"),
    ("resize", "get patch update", "=", "="),
    ("scale", "get patch update", "autoscaling/v1", "Scale"),
    ("status", "get patch update", "=", "="),
    ("token", "create", "authentication.k8s.io/v1", "TokenRequest"),
];

const VERBS: &str = "create delete deletecollection get list patch update watch";

/// Returns the built-in kinds of a Kubernetes version, in discovery order.
pub(super) fn builtin(level: Level) -> impl Iterator<Item = Kind> {
    let later = VERSIONED_KINDS.iter().filter(move |(since, _)| *since <= level).map(|(_, row)| row);
    BASE_KINDS.iter().chain(later).filter_map(move |row| build_kind(level, row))
}

pub(super) fn optional(level: Level) -> impl Iterator<Item = Kind> {
    OPTIONAL_KINDS.iter().filter_map(move |row| build_kind(level, row))
}

fn words(text: &'static str) -> Vec<CowStr> {
    text.split_whitespace().map(Cow::Borrowed).collect()
}

fn split_version(text: &'static str) -> (&'static str, &'static str) {
    text.split_once('/').unwrap_or(("", text))
}

/// Looks up the schema of a built-in kind. Schema names use the group's first label: `rbac` for
/// `rbac.authorization.k8s.io`.
pub(super) fn builtin_schema(level: Level, group: &str, version: &str, kind: &str) -> Option<SchemaRef> {
    let package = if group.is_empty() { "core" } else { group.split('.').next().unwrap_or(group) };
    let root = match package {
        "apiregistration" => "io.k8s.kube-aggregator.pkg.apis",
        "apiextensions" => "io.k8s.apiextensions-apiserver.pkg.apis",
        _ => "io.k8s.api",
    };
    schema::builtin(level, &format!("{root}.{package}.{version}.{kind}"))
}

/// Returns the schema of a subresource's request objects.
pub fn schema_of_subresource(subresource: &Subresource, level: Level) -> Option<SchemaRef> {
    builtin_schema(level, &subresource.group, &subresource.version, &subresource.kind)
}

fn build_kind(level: Level, row: &BuiltinKindDef) -> Option<Kind> {
    let (group_version, kind, plural, short, categories, flags, subresources, fields) = *row;
    let (group, version) = split_version(group_version);
    let has = |flag| flags.contains(flag);
    let mut verbs = words(match () {
        () if has('V') => "create",
        () if has('R') => "get list",
        () => VERBS,
    });
    verbs.retain(|verb| !(has('D') && verb == "deletecollection"));
    let fields = fields.split_whitespace().map(parse_selectable_field).collect();
    Some(Kind {
        group: group.into(),
        version: version.into(),
        kind: kind.into(),
        plural: plural.into(),
        singular: kind.to_lowercase().into(),
        short_names: words(short),
        categories: words(categories),
        scope: if has('C') { Scope::Cluster } else { Scope::Namespaced },
        verbs,
        subresources: subresources
            .split_whitespace()
            .filter_map(|name| build_subresource(name, group, version, kind))
            .collect(),
        schema: builtin_schema(level, group, version, kind)?,
        fields,
        storage: storage_key(group, version, kind, plural),
        is_virtual: has('V') || has('R'),
        generation: has('G'),
        name_rule: name_rule(flags),
        printer: Printer::at(level, group, kind),
        list_kind: None,
        deprecation: rules::deprecation(group, kind).map(Cow::Borrowed),
        scale: ScalePaths::default(),
        open_api: None,
        strategy: Arc::new(NoHooks),
        rules: rules::for_kind(level.into(), group, kind),
        validations: Vec::new(),
    })
}

fn name_rule(flags: KindPropertyLetters) -> NameRule {
    match () {
        () if flags.contains('L') => NameRule::Dns1123Label,
        () if flags.contains('S') => NameRule::Dns1035Label,
        () if flags.contains('P') => NameRule::PathSegment,
        () => NameRule::Dns1123Subdomain,
    }
}

/// Returns a kind's storage key. Versions that share storage map to the same key.
fn storage_key(group: &'static str, version: &'static str, kind: &str, plural: &'static str) -> StorageKey {
    let (group, version) = match (group, kind) {
        ("events.k8s.io", "Event") => ("", "v1"),
        ("autoscaling", _) => ("autoscaling", "v2"),
        // Keep the storage version of 1.35, so that an upgrade needs no storage migration.
        ("storagemigration.k8s.io", _)
        | (_, "MutatingAdmissionPolicy" | "MutatingAdmissionPolicyBinding") => (group, "v1beta1"),
        _ => (group, version),
    };
    StorageKey { group: group.into(), plural: plural.into(), version: version.into() }
}

/// Parses a selectable field: `name` or `name=path`, followed by `:value` if an absent field does not match
/// the empty string.
fn parse_selectable_field(text: &'static str) -> SelectableField {
    let (text, absent) = text.split_once(':').unwrap_or((text, ""));
    let (name, path) = text.split_once('=').unwrap_or((text, text));
    let pointer = format!("/{}", path.replace('.', "/")).into();
    SelectableField { name: name.into(), pointer, absent: absent.into() }
}

fn build_subresource(
    name: &str,
    group: &'static str,
    version: &'static str,
    parent: &'static str,
) -> Option<Subresource> {
    let (name, verbs, group_version, kind) = SUBRESOURCES.iter().find(|(n, ..)| *n == name)?;
    let (group, version) =
        if *group_version == "=" { (group, version) } else { split_version(group_version) };
    let kind: CowStr = match *kind {
        "=" => parent.into(),
        "ProxyOptions" => format!("{parent}ProxyOptions").into(),
        kind => kind.into(),
    };
    Some(Subresource {
        name: (*name).into(),
        verbs: words(verbs),
        group: group.into(),
        version: version.into(),
        kind,
    })
}
