//! Table columns that were added or changed after Kubernetes 1.35.

use kube_api_schema::Level;
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::cell_format::joined;
use super::cells;
use super::spec::CellSource::{Age, Computed, Field};
use super::spec::{AGE, CREATED, CellSource, ColumnSpec, MissingCellValue, NAME, string, wide};

const EMPTY: MissingCellValue = MissingCellValue::Text("");

/// Returns a kind's columns at `level`, or `None` if they are the same as in 1.35.
pub(super) fn columns_for(level: Level, kind: &str) -> Option<Vec<ColumnSpec>> {
    let at = |name, pointer| string(name, Field(pointer, EMPTY));
    Some(match kind {
        _ if level < Level::V1_36 => return None,
        "Node" => with_cell("", kind, "Kernel-Version", Computed(|o, _| kernel_and_architecture(o).into()))?,
        "IngressClass" => {
            with_cell("networking.k8s.io", kind, "Name", Computed(|o, _| class_name(o).into()))?
        }
        _ if level < Level::V1_37 => return None,
        "ClusterTrustBundle" => {
            vec![NAME, string("SignerName", Field("/spec/signerName", MissingCellValue::Text("<none>")))]
        }
        "PodCertificateRequest" => vec![
            NAME,
            at("PodName", "/spec/podName"),
            at("ServiceAccountName", "/spec/serviceAccountName"),
            at("NodeName", "/spec/nodeName"),
            at("SignerName", "/spec/signerName"),
            string("State", Field("/status/conditions/0/type", MissingCellValue::Text("Pending"))),
        ],
        "DeviceTaintRule" => vec![
            NAME,
            at("Key", "/spec/taint/key"),
            at("Value", "/spec/taint/value"),
            at("Effect", "/spec/taint/effect"),
            string("TimeAdded", Age("/spec/taint/timeAdded")),
            AGE,
        ],
        "StorageVersionMigration" => {
            vec![NAME, string("Resource", Computed(|o, _| migrated_resource(o).into()))]
        }
        "CustomResourceDefinition" => vec![
            NAME,
            at("Scope", "/spec/scope"),
            string("Versions", Computed(|o, _| versions(o).into())),
            CREATED,
            wide("Group", Field("/spec/group", EMPTY)),
            wide("Kind", Field("/spec/names/kind", EMPTY)),
            wide("ShortNames", Computed(|o, _| joined(o, "/spec/names/shortNames", "", ""))),
            ("Established", "boolean", 1, Computed(|o, _| is_established(o).into())),
        ],
        _ => return None,
    })
}

/// Returns a kind's columns of 1.35, with another source for the cells of one column.
fn with_cell(group: &str, kind: &str, column: &str, cell: CellSource) -> Option<Vec<ColumnSpec>> {
    let mut columns = cells::columns_for(group, kind)?;
    columns.iter_mut().find(|(name, ..)| *name == column)?.3 = cell;
    Some(columns)
}

fn kernel_and_architecture(node: &Value) -> String {
    let kernel = Some(text(node, "/status/nodeInfo/kernelVersion")).filter(|kernel| !kernel.is_empty());
    let kernel = kernel.unwrap_or("<unknown>");
    match text(node, "/status/nodeInfo/architecture") {
        "" => kernel.to_owned(),
        architecture => format!("{kernel} ({architecture})"),
    }
}

fn class_name(class: &Value) -> String {
    let is_default =
        class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"] == "true";
    [text(class, "/metadata/name"), if is_default { " (default)" } else { "" }].concat()
}

fn migrated_resource(migration: &Value) -> String {
    let [resource, group] =
        ["resource", "group"].map(|key| text(migration, &format!("/spec/resource/{key}")));
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

fn versions(crd: &Value) -> String {
    let served = list(crd, "/spec/versions").iter().filter(|version| version["served"] == true);
    let mark = |version: &Value| if version["storage"] == true { "(storage)" } else { "" };
    let mut names = Vec::from_iter(served.map(|version| [text(version, "/name"), mark(version)].concat()));
    names.sort();
    names.join(",")
}

fn is_established(crd: &Value) -> bool {
    list(crd, "/status/conditions").iter().any(|it| it["type"] == "Established" && it["status"] == "True")
}
