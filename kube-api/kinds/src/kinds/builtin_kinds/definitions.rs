//! The names, verbs, subresources and selectable fields of each built-in kind, in discovery order.

use kube_api_schema::Level::{self, V1_36, V1_37};
use kube_api_values::names::NameRule::{self, Dns1035Label, Dns1123Label, Dns1123Subdomain, PathSegment};

use crate::kinds::Scope;

/// The static description of a built-in kind, from which its [`Kind`](crate::kinds::Kind) is built. Lists of
/// names are separated by spaces.
#[derive(Clone, Copy)]
pub(super) struct KindDefinition {
    pub(super) api_version: &'static str,
    pub(super) kind: &'static str,
    pub(super) plural: &'static str,
    pub(super) scope: Scope,
    pub(super) short_names: &'static str,
    pub(super) categories: &'static str,
    pub(super) verbs: &'static str,
    pub(super) subresources: &'static str,
    pub(super) selectable_fields: &'static [FieldDefinition],
    pub(super) name_rule: NameRule,
    pub(super) is_virtual: bool,
    pub(super) tracks_generation: bool,
}

/// The static description of a [`SelectableField`](crate::kinds::SelectableField).
#[derive(Clone, Copy)]
pub(super) struct FieldDefinition {
    pub(super) name: &'static str,
    /// The dotted path in the stored object.
    pub(super) path: &'static str,
    pub(super) absent: &'static str,
}

/// Describes a field whose name is its path, and which matches the empty string if it is absent.
const fn field(name: &'static str) -> FieldDefinition {
    FieldDefinition { name, path: name, absent: "" }
}

impl FieldDefinition {
    const fn stored_at(self, path: &'static str) -> Self {
        Self { path, ..self }
    }

    /// Sets the value of an absent field, or the JSON pointer of the field that stands in for it.
    const fn if_absent(self, absent: &'static str) -> Self {
        Self { absent, ..self }
    }
}

const fn namespaced(api_version: &'static str, kind: &'static str, plural: &'static str) -> KindDefinition {
    KindDefinition {
        api_version,
        kind,
        plural,
        scope: Scope::Namespaced,
        short_names: "",
        categories: "",
        verbs: "create delete deletecollection get list patch update watch",
        subresources: "",
        selectable_fields: &[],
        name_rule: Dns1123Subdomain,
        is_virtual: false,
        tracks_generation: false,
    }
}

const fn cluster(api_version: &'static str, kind: &'static str, plural: &'static str) -> KindDefinition {
    KindDefinition { scope: Scope::Cluster, ..namespaced(api_version, kind, plural) }
}

impl KindDefinition {
    const fn short_names(self, short_names: &'static str) -> Self {
        Self { short_names, ..self }
    }

    const fn categories(self, categories: &'static str) -> Self {
        Self { categories, ..self }
    }

    const fn verbs(self, verbs: &'static str) -> Self {
        Self { verbs, ..self }
    }

    const fn subresources(self, subresources: &'static str) -> Self {
        Self { subresources, ..self }
    }

    const fn selectable_fields(self, selectable_fields: &'static [FieldDefinition]) -> Self {
        Self { selectable_fields, ..self }
    }

    const fn name_rule(self, name_rule: NameRule) -> Self {
        Self { name_rule, ..self }
    }

    /// Marks a kind that a handler computes and that is never stored.
    const fn virtual_with_verbs(self, verbs: &'static str) -> Self {
        Self { is_virtual: true, verbs, ..self }
    }

    const fn tracks_generation(self) -> Self {
        Self { tracks_generation: true, ..self }
    }
}

/// Describes a kind such as a Deployment, which has a generation and a status, and is listed by `kubectl get all`.
const fn workload(api_version: &'static str, kind: &'static str, plural: &'static str) -> KindDefinition {
    namespaced(api_version, kind, plural).categories("all").tracks_generation().subresources("status")
}

/// Describes a kind that configures the API server, such as a webhook configuration.
const fn api_extension(
    api_version: &'static str,
    kind: &'static str,
    plural: &'static str,
) -> KindDefinition {
    cluster(api_version, kind, plural).categories("api-extensions").tracks_generation()
}

const fn autoscaler(api_version: &'static str) -> KindDefinition {
    namespaced(api_version, "HorizontalPodAutoscaler", "horizontalpodautoscalers")
        .short_names("hpa")
        .categories("all")
        .subresources("status")
}

const ADMISSION_V1: &str = "admissionregistration.k8s.io/v1";
const ADMISSION_V1BETA1: &str = "admissionregistration.k8s.io/v1beta1";
const AUTHENTICATION_V1: &str = "authentication.k8s.io/v1";
const AUTHORIZATION_V1: &str = "authorization.k8s.io/v1";
const CERTIFICATES_V1: &str = "certificates.k8s.io/v1";
const FLOW_CONTROL_V1: &str = "flowcontrol.apiserver.k8s.io/v1";
const NETWORKING_V1: &str = "networking.k8s.io/v1";
const RBAC_V1: &str = "rbac.authorization.k8s.io/v1";
const RESOURCE_V1: &str = "resource.k8s.io/v1";
const STORAGE_V1: &str = "storage.k8s.io/v1";

const POD_SUBRESOURCES: &str =
    "attach binding ephemeralcontainers eviction exec log portforward proxy resize status";
const POD_FIELDS: &[FieldDefinition] = &[
    field("spec.nodeName"),
    field("spec.restartPolicy"),
    field("spec.schedulerName"),
    field("spec.serviceAccountName"),
    field("spec.hostNetwork").if_absent("false"),
    field("status.phase"),
    field("status.podIP"),
    field("status.nominatedNodeName"),
];
const EVENT_FIELDS: &[FieldDefinition] = &[
    field("involvedObject.kind"),
    field("involvedObject.namespace"),
    field("involvedObject.name"),
    field("involvedObject.uid"),
    field("involvedObject.apiVersion"),
    field("involvedObject.resourceVersion"),
    field("involvedObject.fieldPath"),
    field("reason"),
    field("reportingComponent"),
    field("source").stored_at("source.component").if_absent("/reportingComponent"),
    field("type"),
];
/// The Events of `events.k8s.io` are stored as core Events, whose fields have other names.
const EVENT_V1_FIELDS: &[FieldDefinition] = &[
    field("regarding.kind").stored_at("involvedObject.kind"),
    field("regarding.namespace").stored_at("involvedObject.namespace"),
    field("regarding.name").stored_at("involvedObject.name"),
    field("regarding.uid").stored_at("involvedObject.uid"),
    field("regarding.apiVersion").stored_at("involvedObject.apiVersion"),
    field("regarding.resourceVersion").stored_at("involvedObject.resourceVersion"),
    field("regarding.fieldPath").stored_at("involvedObject.fieldPath"),
    field("reason"),
    field("reportingController").stored_at("reportingComponent"),
    field("type"),
];

const SERVICE: KindDefinition = namespaced("v1", "Service", "services")
    .short_names("svc")
    .categories("all")
    .subresources("proxy status")
    .selectable_fields(&[field("spec.clusterIP"), field("spec.type")]);
const RESOURCE_SLICE: KindDefinition =
    cluster(RESOURCE_V1, "ResourceSlice", "resourceslices").tracks_generation();

/// The built-in kinds of Kubernetes 1.35.
pub(super) const BASE_KINDS: &[KindDefinition] = &[
    namespaced("v1", "Binding", "bindings").virtual_with_verbs("create"),
    cluster("v1", "ComponentStatus", "componentstatuses").short_names("cs").virtual_with_verbs("get list"),
    namespaced("v1", "ConfigMap", "configmaps").short_names("cm"),
    namespaced("v1", "Endpoints", "endpoints").short_names("ep"),
    namespaced("v1", "Event", "events")
        .short_names("ev")
        .name_rule(PathSegment)
        .selectable_fields(EVENT_FIELDS),
    namespaced("v1", "LimitRange", "limitranges").short_names("limits"),
    cluster("v1", "Namespace", "namespaces")
        .short_names("ns")
        .name_rule(Dns1123Label)
        .verbs("create delete get list patch update watch")
        .subresources("finalize status")
        .selectable_fields(&[field("status.phase")]),
    cluster("v1", "Node", "nodes")
        .short_names("no")
        .subresources("proxy status")
        .selectable_fields(&[field("spec.unschedulable").if_absent("false")]),
    namespaced("v1", "PersistentVolumeClaim", "persistentvolumeclaims")
        .short_names("pvc")
        .subresources("status"),
    cluster("v1", "PersistentVolume", "persistentvolumes").short_names("pv").subresources("status"),
    workload("v1", "Pod", "pods")
        .short_names("po")
        .subresources(POD_SUBRESOURCES)
        .selectable_fields(POD_FIELDS),
    namespaced("v1", "PodTemplate", "podtemplates").tracks_generation(),
    workload("v1", "ReplicationController", "replicationcontrollers")
        .short_names("rc")
        .subresources("scale status")
        .selectable_fields(&[field("status.replicas").if_absent("0")]),
    namespaced("v1", "ResourceQuota", "resourcequotas").short_names("quota").subresources("status"),
    namespaced("v1", "Secret", "secrets").selectable_fields(&[field("type")]),
    namespaced("v1", "ServiceAccount", "serviceaccounts").short_names("sa").subresources("token"),
    SERVICE.name_rule(Dns1035Label),
    cluster("apiregistration.k8s.io/v1", "APIService", "apiservices")
        .categories("api-extensions")
        .name_rule(PathSegment)
        .subresources("status"),
    namespaced("apps/v1", "ControllerRevision", "controllerrevisions"),
    workload("apps/v1", "DaemonSet", "daemonsets").short_names("ds"),
    workload("apps/v1", "Deployment", "deployments").short_names("deploy").subresources("scale status"),
    workload("apps/v1", "ReplicaSet", "replicasets")
        .short_names("rs")
        .subresources("scale status")
        .selectable_fields(&[field("status.replicas").if_absent("0")]),
    workload("apps/v1", "StatefulSet", "statefulsets")
        .short_names("sts")
        .name_rule(Dns1123Label)
        .subresources("scale status")
        .selectable_fields(&[field("status.successful")]),
    namespaced("events.k8s.io/v1", "Event", "events").short_names("ev").selectable_fields(EVENT_V1_FIELDS),
    cluster(AUTHENTICATION_V1, "SelfSubjectReview", "selfsubjectreviews").virtual_with_verbs("create"),
    cluster(AUTHENTICATION_V1, "TokenReview", "tokenreviews").virtual_with_verbs("create"),
    namespaced(AUTHORIZATION_V1, "LocalSubjectAccessReview", "localsubjectaccessreviews")
        .virtual_with_verbs("create"),
    cluster(AUTHORIZATION_V1, "SelfSubjectAccessReview", "selfsubjectaccessreviews")
        .virtual_with_verbs("create"),
    cluster(AUTHORIZATION_V1, "SelfSubjectRulesReview", "selfsubjectrulesreviews")
        .virtual_with_verbs("create"),
    cluster(AUTHORIZATION_V1, "SubjectAccessReview", "subjectaccessreviews").virtual_with_verbs("create"),
    autoscaler("autoscaling/v2"),
    autoscaler("autoscaling/v1"),
    workload("batch/v1", "CronJob", "cronjobs").short_names("cj"),
    workload("batch/v1", "Job", "jobs")
        .selectable_fields(&[field("status.successful").stored_at("status.succeeded").if_absent("0")]),
    cluster(CERTIFICATES_V1, "CertificateSigningRequest", "certificatesigningrequests")
        .short_names("csr")
        .name_rule(PathSegment)
        .subresources("approval status")
        .selectable_fields(&[field("spec.signerName")]),
    cluster(NETWORKING_V1, "IngressClass", "ingressclasses").tracks_generation(),
    namespaced(NETWORKING_V1, "Ingress", "ingresses")
        .short_names("ing")
        .tracks_generation()
        .subresources("status"),
    cluster(NETWORKING_V1, "IPAddress", "ipaddresses").short_names("ip").name_rule(PathSegment),
    namespaced(NETWORKING_V1, "NetworkPolicy", "networkpolicies").short_names("netpol").tracks_generation(),
    cluster(NETWORKING_V1, "ServiceCIDR", "servicecidrs").subresources("status"),
    namespaced("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets")
        .short_names("pdb")
        .tracks_generation()
        .name_rule(PathSegment)
        .subresources("status"),
    cluster(RBAC_V1, "ClusterRoleBinding", "clusterrolebindings").name_rule(PathSegment),
    cluster(RBAC_V1, "ClusterRole", "clusterroles").name_rule(PathSegment),
    namespaced(RBAC_V1, "RoleBinding", "rolebindings").name_rule(PathSegment),
    namespaced(RBAC_V1, "Role", "roles").name_rule(PathSegment),
    cluster(STORAGE_V1, "CSIDriver", "csidrivers"),
    cluster(STORAGE_V1, "CSINode", "csinodes"),
    namespaced(STORAGE_V1, "CSIStorageCapacity", "csistoragecapacities"),
    cluster(STORAGE_V1, "StorageClass", "storageclasses").short_names("sc"),
    cluster(STORAGE_V1, "VolumeAttachment", "volumeattachments").subresources("status"),
    cluster(STORAGE_V1, "VolumeAttributesClass", "volumeattributesclasses").short_names("vac"),
    api_extension(ADMISSION_V1, "MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
    api_extension(ADMISSION_V1, "ValidatingAdmissionPolicy", "validatingadmissionpolicies")
        .subresources("status"),
    api_extension(ADMISSION_V1, "ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings"),
    api_extension(ADMISSION_V1, "ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
    api_extension(ADMISSION_V1BETA1, "MutatingAdmissionPolicy", "mutatingadmissionpolicies"),
    api_extension(ADMISSION_V1BETA1, "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings"),
    api_extension("apiextensions.k8s.io/v1", "CustomResourceDefinition", "customresourcedefinitions")
        .short_names("crd crds")
        .subresources("status"),
    cluster("scheduling.k8s.io/v1", "PriorityClass", "priorityclasses").short_names("pc").tracks_generation(),
    namespaced("scheduling.k8s.io/v1alpha1", "Workload", "workloads").tracks_generation(),
    namespaced("coordination.k8s.io/v1", "Lease", "leases"),
    cluster("node.k8s.io/v1", "RuntimeClass", "runtimeclasses"),
    namespaced("discovery.k8s.io/v1", "EndpointSlice", "endpointslices").tracks_generation(),
    cluster(RESOURCE_V1, "DeviceClass", "deviceclasses").tracks_generation(),
    namespaced(RESOURCE_V1, "ResourceClaim", "resourceclaims").subresources("status"),
    namespaced(RESOURCE_V1, "ResourceClaimTemplate", "resourceclaimtemplates"),
    RESOURCE_SLICE.selectable_fields(&[field("spec.driver"), field("spec.nodeName")]),
    cluster(FLOW_CONTROL_V1, "FlowSchema", "flowschemas").tracks_generation().subresources("status"),
    cluster(FLOW_CONTROL_V1, "PriorityLevelConfiguration", "prioritylevelconfigurations")
        .tracks_generation()
        .subresources("status"),
];

/// The kinds that later Kubernetes versions add or change; each replaces an earlier one with the same name.
/// A kind is omitted from a version that has no schema for it, as `Workload` is from 1.36 on.
pub(super) const VERSIONED_KINDS: &[(Level, &[KindDefinition])] = &[(V1_36, KINDS_1_36), (V1_37, KINDS_1_37)];

const KINDS_1_36: &[KindDefinition] = &[
    SERVICE.name_rule(Dns1123Label),
    api_extension(ADMISSION_V1, "MutatingAdmissionPolicy", "mutatingadmissionpolicies"),
    api_extension(ADMISSION_V1, "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings"),
];

const KINDS_1_37: &[KindDefinition] = &[
    autoscaler("autoscaling/v2").tracks_generation(),
    autoscaler("autoscaling/v1").tracks_generation(),
    cluster(CERTIFICATES_V1, "ClusterTrustBundle", "clustertrustbundles")
        .name_rule(PathSegment)
        .selectable_fields(&[field("spec.signerName")]),
    namespaced(CERTIFICATES_V1, "PodCertificateRequest", "podcertificaterequests")
        .subresources("status")
        .selectable_fields(&[field("spec.signerName"), field("spec.podName"), field("spec.nodeName")]),
    cluster(RESOURCE_V1, "DeviceTaintRule", "devicetaintrules").tracks_generation().subresources("status"),
    RESOURCE_SLICE.selectable_fields(&[
        field("spec.driver"),
        field("spec.nodeName"),
        field("spec.pool.name"),
    ]),
    cluster("storagemigration.k8s.io/v1", "StorageVersionMigration", "storageversionmigrations")
        .subresources("status"),
];

/// The kinds that are served only if they are enabled explicitly.
pub(super) const OPTIONAL_KINDS: &[KindDefinition] =
    &[cluster("storagemigration.k8s.io/v1beta1", "StorageVersionMigration", "storageversionmigrations")
        .subresources("status")];
