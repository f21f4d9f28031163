//! Table columns of the built-in kinds.

use jiff::Timestamp;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::spec::CellSource::{Computed, Count, Field};
use super::spec::{
    AGE, CREATED, ColumnSpec, EMPTY, MissingCellValue, NAME, NONE, UNKNOWN, UNSET, boolean, count,
    identifier, integer, string, typed, wide,
};
use super::{cell_format, extensions, human_duration, pod};

const CONTAINERS: ColumnSpec =
    wide("Containers", Computed(|o, _| cell_format::container_field(o, "/spec/template", "name")));
const IMAGES: ColumnSpec =
    wide("Images", Computed(|o, _| cell_format::container_field(o, "/spec/template", "image")));
const SELECTOR: ColumnSpec = wide("Selector", Computed(|o, _| cell_format::selector(o.at("/spec/selector"))));

/// Returns the columns of a built-in kind, or `None` if it has only name and age.
pub(super) fn columns_for(group: &str, kind: &str) -> Option<Vec<ColumnSpec>> {
    match group {
        "" => core(kind).or_else(|| extensions::columns_for(kind)),
        "apps" => apps(kind),
        "batch" => batch(kind),
        // No two of the remaining groups have a kind of the same name, so the name alone selects the columns.
        _ => OTHER_GROUPS.iter().find_map(|columns_for| columns_for(kind)),
    }
}

/// Looks up the columns of a kind by its name.
type ColumnTable = fn(&str) -> Option<Vec<ColumnSpec>>;

const OTHER_GROUPS: [ColumnTable; 5] = [
    other_group_columns,
    networking_and_policy_columns,
    rbac_and_storage_columns,
    extensions::columns_for,
    extensions::flow_control_columns,
];

fn core(kind: &str) -> Option<Vec<ColumnSpec>> {
    Some(match kind {
        "Pod" => pod::pod_columns(),
        "Node" => node(),
        "Service" => service(),
        "Event" => event(),
        "Namespace" => vec![NAME, string("Status", Field("/status/phase", EMPTY)), AGE],
        "ConfigMap" => vec![NAME, string("Data", Computed(|o, _| cell_format::data_count(o))), AGE],
        "Secret" => vec![NAME, string("Type", Field("/type", EMPTY)), string("Data", Count("/data")), AGE],
        "Endpoints" => vec![NAME, string("Endpoints", Computed(|o, _| cell_format::endpoints(o))), AGE],
        "PersistentVolume" => persistent_volume(),
        "PersistentVolumeClaim" => persistent_volume_claim(),
        "LimitRange" => vec![NAME, CREATED],
        "ReplicationController" => replica_columns(),
        "PodTemplate" => vec![
            NAME,
            string("Containers", Computed(|o, _| cell_format::container_field(o, "/template", "name"))),
            string("Images", Computed(|o, _| cell_format::container_field(o, "/template", "image"))),
            string("Pod Labels", Computed(|o, _| cell_format::labels(o.at("/template/metadata/labels")))),
        ],
        "ResourceQuota" => vec![
            NAME,
            string("Request", Computed(|o, _| cell_format::quota_requests(o))),
            string("Limit", Computed(|o, _| cell_format::quota_limits(o))),
            AGE,
        ],
        _ => return None,
    })
}

fn node() -> Vec<ColumnSpec> {
    vec![
        NAME,
        string("Status", Computed(|o, _| cell_format::node_status(o))),
        string("Roles", Computed(|o, _| cell_format::node_roles(o))),
        AGE,
        string("Version", Field("/status/nodeInfo/kubeletVersion", EMPTY)),
        wide("Internal-IP", Computed(|o, _| cell_format::node_address(o, "InternalIP"))),
        wide("External-IP", Computed(|o, _| cell_format::node_address(o, "ExternalIP"))),
        wide("OS-Image", Field("/status/nodeInfo/osImage", UNKNOWN)),
        wide("Kernel-Version", Field("/status/nodeInfo/kernelVersion", UNKNOWN)),
        wide("Container-Runtime", Field("/status/nodeInfo/containerRuntimeVersion", UNKNOWN)),
    ]
}

fn service() -> Vec<ColumnSpec> {
    vec![
        NAME,
        string("Type", Field("/spec/type", EMPTY)),
        string("Cluster-IP", Field("/spec/clusterIP", NONE)),
        string("External-IP", Computed(|o, _| cell_format::external_address(o))),
        string("Port(s)", Computed(|o, _| cell_format::service_ports(o))),
        AGE,
        wide("Selector", Computed(|o, _| cell_format::labels(o.at("/spec/selector")))),
    ]
}

fn event() -> Vec<ColumnSpec> {
    vec![
        string("Last Seen", Computed(cell_format::event_last_seen)),
        string("Type", Field("/type", EMPTY)),
        string("Reason", Field("/reason", EMPTY)),
        string("Object", Computed(|o, _| cell_format::event_object(o))),
        wide("Subobject", Field("/involvedObject/fieldPath", EMPTY)),
        wide("Source", Computed(|o, _| cell_format::event_source(o))),
        string("Message", Computed(|o, _| text(o, "/message").trim().into())),
        wide("First Seen", Computed(cell_format::event_first_seen)),
        wide("Count", Computed(|o, _| cell_format::event_count(o))),
        ColumnSpec { has_name_format: true, ..wide("Name", Field("/metadata/name", EMPTY)) },
    ]
}

fn persistent_volume() -> Vec<ColumnSpec> {
    vec![
        NAME,
        string("Capacity", Field("/spec/capacity/storage", MissingCellValue::Text("0"))),
        string("Access Modes", Computed(|o, _| cell_format::access_modes(o, "/spec/accessModes"))),
        string("Reclaim Policy", Field("/spec/persistentVolumeReclaimPolicy", EMPTY)),
        string("Status", Computed(|o, _| cell_format::phase(o))),
        string("Claim", Computed(|o, _| cell_format::claim_ref(o))),
        string("StorageClass", Computed(|o, _| cell_format::storage_class(o))),
        string("VolumeAttributesClass", Field("/spec/volumeAttributesClassName", UNSET)),
        string("Reason", Field("/status/reason", EMPTY)),
        AGE,
        wide("VolumeMode", Field("/spec/volumeMode", UNSET)),
    ]
}

fn persistent_volume_claim() -> Vec<ColumnSpec> {
    vec![
        NAME,
        string("Status", Computed(|o, _| cell_format::phase(o))),
        string("Volume", Field("/spec/volumeName", EMPTY)),
        string(
            "Capacity",
            Computed(|o, _| {
                cell_format::if_bound(
                    o,
                    cell_format::scalar_to_string(&o["status"]["capacity"]["storage"], "0"),
                )
            }),
        ),
        string(
            "Access Modes",
            Computed(|o, _| cell_format::if_bound(o, cell_format::access_modes(o, "/status/accessModes"))),
        ),
        string("StorageClass", Computed(|o, _| cell_format::storage_class(o))),
        string("VolumeAttributesClass", Field("/spec/volumeAttributesClassName", UNSET)),
        AGE,
        wide("VolumeMode", Field("/spec/volumeMode", UNSET)),
    ]
}

fn replica_columns() -> Vec<ColumnSpec> {
    vec![
        NAME,
        integer("Desired", "/spec/replicas"),
        integer("Current", "/status/replicas"),
        integer("Ready", "/status/readyReplicas"),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ]
}

fn apps(kind: &str) -> Option<Vec<ColumnSpec>> {
    let ready =
        string("Ready", Computed(|o, _| cell_format::ratio(o, "/status/readyReplicas", "/spec/replicas")));
    Some(match kind {
        "Deployment" => vec![
            NAME,
            ready,
            string("Up-to-date", Field("/status/updatedReplicas", MissingCellValue::Zero)),
            string("Available", Field("/status/availableReplicas", MissingCellValue::Zero)),
            AGE,
            CONTAINERS,
            IMAGES,
            SELECTOR,
        ],
        "ReplicaSet" => replica_columns(),
        "StatefulSet" => vec![NAME, ready, AGE, CONTAINERS, IMAGES],
        "DaemonSet" => vec![
            NAME,
            integer("Desired", "/status/desiredNumberScheduled"),
            integer("Current", "/status/currentNumberScheduled"),
            integer("Ready", "/status/numberReady"),
            integer("Up-to-date", "/status/updatedNumberScheduled"),
            integer("Available", "/status/numberAvailable"),
            string(
                "Node Selector",
                Computed(|o, _| cell_format::labels(o.at("/spec/template/spec/nodeSelector"))),
            ),
            AGE,
            CONTAINERS,
            IMAGES,
            SELECTOR,
        ],
        "ControllerRevision" => vec![
            NAME,
            string("Controller", Computed(|o, _| cell_format::controller(o))),
            string("Revision", Field("/revision", MissingCellValue::Zero)),
            AGE,
        ],
        _ => return None,
    })
}

fn batch(kind: &str) -> Option<Vec<ColumnSpec>> {
    Some(match kind {
        "Job" => vec![
            NAME,
            string("Status", Computed(|o, _| cell_format::job_status(o))),
            string("Completions", Computed(|o, _| cell_format::job_completions(o))),
            string("Duration", Computed(cell_format::job_duration)),
            AGE,
            CONTAINERS,
            IMAGES,
            SELECTOR,
        ],
        "CronJob" => vec![
            NAME,
            string("Schedule", Field("/spec/schedule", EMPTY)),
            string("Timezone", Field("/spec/timeZone", NONE)),
            typed("Suspend", "boolean", Computed(|o, _| cell_format::cron_suspended(o))),
            count("Active", "/status/active"),
            string("Last Schedule", Computed(cell_format::cron_last_schedule)),
            AGE,
            wide(
                "Containers",
                Computed(|o, _| cell_format::container_field(o, "/spec/jobTemplate/spec/template", "name")),
            ),
            wide(
                "Images",
                Computed(|o, _| cell_format::container_field(o, "/spec/jobTemplate/spec/template", "image")),
            ),
            wide("Selector", Computed(|o, _| cell_format::selector(o.at("/spec/jobTemplate/spec/selector")))),
        ],
        _ => return None,
    })
}

fn other_group_columns(kind: &str) -> Option<Vec<ColumnSpec>> {
    Some(match kind {
        "Event" => event(),
        "EndpointSlice" => vec![
            NAME,
            string("AddressType", Field("/addressType", EMPTY)),
            string("Ports", Computed(|o, _| cell_format::slice_ports(o))),
            string("Endpoints", Computed(|o, _| cell_format::slice_endpoints(o))),
            AGE,
        ],
        "Lease" => vec![NAME, string("Holder", Field("/spec/holderIdentity", EMPTY)), AGE],
        "HorizontalPodAutoscaler" => vec![
            NAME,
            string("Reference", Computed(|o, _| cell_format::reference(o, "/spec/scaleTargetRef"))),
            string("Targets", Computed(|o, _| super::autoscaler::targets(o))),
            string(
                "MinPods",
                Computed(|o, _| cell_format::scalar_to_string(&o["spec"]["minReplicas"], "<unset>").into()),
            ),
            string("MaxPods", Field("/spec/maxReplicas", MissingCellValue::Zero)),
            string("Replicas", Field("/status/currentReplicas", MissingCellValue::Zero)),
            AGE,
        ],
        _ => return None,
    })
}

fn networking_and_policy_columns(kind: &str) -> Option<Vec<ColumnSpec>> {
    Some(match kind {
        "NetworkPolicy" => {
            vec![
                NAME,
                string("Pod-Selector", Computed(|o, _| cell_format::selector(o.at("/spec/podSelector")))),
                AGE,
            ]
        }
        "Ingress" => vec![
            NAME,
            string("Class", Field("/spec/ingressClassName", NONE)),
            string("Hosts", Computed(|o, _| cell_format::ingress_hosts(o))),
            string("Address", Computed(|o, _| cell_format::ingress_addresses(o).into())),
            string("Ports", Computed(|o, _| cell_format::ingress_ports(o))),
            AGE,
        ],
        "IngressClass" => {
            vec![
                NAME,
                string("Controller", Field("/spec/controller", EMPTY)),
                string("Parameters", Computed(|o, _| cell_format::ingress_class_parameters(o))),
                AGE,
            ]
        }
        "RuntimeClass" => vec![NAME, string("Handler", Field("/handler", EMPTY)), AGE],
        "CertificateSigningRequest" => vec![
            NAME,
            AGE,
            string("SignerName", Field("/spec/signerName", NONE)),
            string("Requestor", Field("/spec/username", EMPTY)),
            string("RequestedDuration", Computed(requested_duration)),
            string("Condition", Computed(|o, _| cell_format::csr_condition(o))),
        ],
        "PodDisruptionBudget" => vec![
            NAME,
            string(
                "Min Available",
                Computed(|o, _| cell_format::scalar_to_string(&o["spec"]["minAvailable"], "N/A").into()),
            ),
            string(
                "Max Unavailable",
                Computed(|o, _| cell_format::scalar_to_string(&o["spec"]["maxUnavailable"], "N/A").into()),
            ),
            integer("Allowed Disruptions", "/status/disruptionsAllowed"),
            AGE,
        ],
        _ => return None,
    })
}

fn rbac_and_storage_columns(kind: &str) -> Option<Vec<ColumnSpec>> {
    Some(match kind {
        "RoleBinding" | "ClusterRoleBinding" => vec![
            NAME,
            string("Role", Computed(|o, _| cell_format::reference(o, "/roleRef"))),
            AGE,
            wide("Users", Computed(|o, _| cell_format::subjects(o, "User"))),
            wide("Groups", Computed(|o, _| cell_format::subjects(o, "Group"))),
            wide("ServiceAccounts", Computed(|o, _| cell_format::subjects(o, "ServiceAccount"))),
        ],
        "Role" | "ClusterRole" | "CustomResourceDefinition" | "CSIStorageCapacity" => {
            vec![NAME, CREATED]
        }
        "StorageClass" => vec![
            identifier("Name", Computed(|o, _| super::storage_class::name(o))),
            string("Provisioner", Field("/provisioner", EMPTY)),
            string("ReclaimPolicy", Field("/reclaimPolicy", MissingCellValue::Text("Delete"))),
            string("VolumeBindingMode", Field("/volumeBindingMode", MissingCellValue::Text("Immediate"))),
            string("AllowVolumeExpansion", Field("/allowVolumeExpansion", MissingCellValue::False)),
            AGE,
        ],
        "CSINode" => vec![NAME, count("Drivers", "/spec/drivers"), AGE],
        "CSIDriver" => vec![
            NAME,
            boolean("AttachRequired", "/spec/attachRequired"),
            boolean("PodInfoOnMount", "/spec/podInfoOnMount"),
            boolean("StorageCapacity", "/spec/storageCapacity"),
            string(
                "TokenRequests",
                Computed(|o, _| cell_format::joined(o, "/spec/tokenRequests", "/audience", "<unset>")),
            ),
            boolean("RequiresRepublish", "/spec/requiresRepublish"),
            string(
                "Modes",
                Computed(|o, _| cell_format::joined(o, "/spec/volumeLifecycleModes", "", "<none>")),
            ),
            AGE,
        ],
        "VolumeAttachment" => vec![
            NAME,
            identifier("Attacher", Field("/spec/attacher", EMPTY)),
            string("PV", Field("/spec/source/persistentVolumeName", EMPTY)),
            string("Node", Field("/spec/nodeName", EMPTY)),
            boolean("Attached", "/status/attached"),
            AGE,
        ],
        "PriorityClass" => vec![
            NAME,
            integer("Value", "/value"),
            boolean("Global-Default", "/globalDefault"),
            AGE,
            string("PreemptionPolicy", Field("/preemptionPolicy", EMPTY)),
        ],
        _ => return None,
    })
}

fn requested_duration(object: &Value, _now: Timestamp) -> Value {
    let seconds = object.at("/spec/expirationSeconds").and_then(Value::as_i64);
    seconds.map_or_else(|| "<none>".into(), |s| human_duration(s).into())
}
