//! Table columns that were added or changed after Kubernetes 1.35.

use kube_api_schema::Level;
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::cell_format::{is_condition_true, joined, non_empty_or};
use super::cells;
use super::spec::CellSource::{Age, Computed, Field};
use super::spec::{AGE, CREATED, CellSource, ColumnSpec, EMPTY, MissingCellValue, NAME, NONE, string, wide};

/// Returns a kind's columns at `level`, or `None` if they are the same as in 1.35.
pub(super) fn columns_for(level: Level, kind: &str) -> Option<Vec<ColumnSpec>> {
    if level >= Level::V1_37
        && let Some(columns) = changed_in_1_37(kind)
    {
        return Some(columns);
    }
    if level >= Level::V1_36 { changed_in_1_36(kind) } else { None }
}

fn changed_in_1_36(kind: &str) -> Option<Vec<ColumnSpec>> {
    match kind {
        "Node" => with_cell("", kind, "Kernel-Version", Computed(|o, _| kernel_and_architecture(o).into())),
        "IngressClass" => with_cell("networking.k8s.io", kind, "Name", Computed(|o, _| class_name(o).into())),
        _ => None,
    }
}

fn changed_in_1_37(kind: &str) -> Option<Vec<ColumnSpec>> {
    let columns = match kind {
        "ClusterTrustBundle" => vec![NAME, string("SignerName", Field("/spec/signerName", NONE))],
        "PodCertificateRequest" => vec![
            NAME,
            string("PodName", Field("/spec/podName", EMPTY)),
            string("ServiceAccountName", Field("/spec/serviceAccountName", EMPTY)),
            string("NodeName", Field("/spec/nodeName", EMPTY)),
            string("SignerName", Field("/spec/signerName", EMPTY)),
            string("State", Field("/status/conditions/0/type", MissingCellValue::Text("Pending"))),
        ],
        "DeviceTaintRule" => vec![
            NAME,
            string("Key", Field("/spec/taint/key", EMPTY)),
            string("Value", Field("/spec/taint/value", EMPTY)),
            string("Effect", Field("/spec/taint/effect", EMPTY)),
            string("TimeAdded", Age("/spec/taint/timeAdded")),
            AGE,
        ],
        "StorageVersionMigration" => {
            vec![NAME, string("Resource", Computed(|o, _| migrated_resource(o).into()))]
        }
        "CustomResourceDefinition" => vec![
            NAME,
            string("Scope", Field("/spec/scope", EMPTY)),
            string("Versions", Computed(|o, _| served_versions(o).into())),
            CREATED,
            wide("Group", Field("/spec/group", EMPTY)),
            wide("Kind", Field("/spec/names/kind", EMPTY)),
            wide("ShortNames", Computed(|o, _| joined(o, "/spec/names/shortNames", "", ""))),
            ColumnSpec {
                ty: "boolean",
                ..wide("Established", Computed(|o, _| is_condition_true(o, "Established").into()))
            },
        ],
        _ => return None,
    };
    Some(columns)
}

/// Returns a kind's columns of 1.35, with another source for the cells of one column.
fn with_cell(group: &str, kind: &str, name: &str, cell: CellSource) -> Option<Vec<ColumnSpec>> {
    let mut columns = cells::columns_for(group, kind)?;
    let column = columns.iter_mut().find(|column| column.name == name)?;
    column.cell = cell;
    Some(columns)
}

fn kernel_and_architecture(node: &Value) -> String {
    let kernel = non_empty_or(text(node, "/status/nodeInfo/kernelVersion"), "<unknown>");
    match text(node, "/status/nodeInfo/architecture") {
        "" => kernel.to_owned(),
        architecture => format!("{kernel} ({architecture})"),
    }
}

fn class_name(class: &Value) -> String {
    let name = text(class, "/metadata/name");
    if class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"] == "true" {
        format!("{name} (default)")
    } else {
        name.to_owned()
    }
}

fn migrated_resource(migration: &Value) -> String {
    let resource = text(migration, "/spec/resource/resource");
    match text(migration, "/spec/resource/group") {
        "" => resource.to_owned(),
        group => format!("{resource}.{group}"),
    }
}

/// Formats the served versions of a CRD, such as `v1(storage),v2`.
fn served_versions(crd: &Value) -> String {
    let mut names = Vec::new();
    for version in list(crd, "/spec/versions").iter().filter(|version| version["served"] == true) {
        let mark = if version["storage"] == true { "(storage)" } else { "" };
        names.push(format!("{}{mark}", text(version, "/name")));
    }
    names.sort();
    names.join(",")
}
