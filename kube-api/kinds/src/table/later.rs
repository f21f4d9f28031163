//! The columns that levels after 1.35 add or change.

use kube_api_schema::Level;
use serde_json::Value;

use super::cells::{AGE, CREATED, NAME, string, wide};
use super::printer::Cell::{At, By, Since};
use super::printer::{Heading, Missing};
use super::words::{joined, list, text};

const EMPTY: Missing = Missing::Text("");

/// `None`: as at 1.35.
pub(super) fn headings(level: Level, kind: &str) -> Option<Vec<Heading>> {
    let at = |name, pointer| string(name, At(pointer, EMPTY));
    Some(match kind {
        _ if level < Level::V1_37 => return None,
        "ClusterTrustBundle" => {
            vec![NAME, string("SignerName", At("/spec/signerName", Missing::Text("<none>")))]
        }
        "PodCertificateRequest" => vec![
            NAME,
            at("PodName", "/spec/podName"),
            at("ServiceAccountName", "/spec/serviceAccountName"),
            at("NodeName", "/spec/nodeName"),
            at("SignerName", "/spec/signerName"),
            string("State", At("/status/conditions/0/type", Missing::Text("Pending"))),
        ],
        "DeviceTaintRule" => vec![
            NAME,
            at("Key", "/spec/taint/key"),
            at("Value", "/spec/taint/value"),
            at("Effect", "/spec/taint/effect"),
            string("TimeAdded", Since("/spec/taint/timeAdded")),
            AGE,
        ],
        "StorageVersionMigration" => vec![NAME, string("Resource", By(|o, _| migrated(o).into()))],
        "CustomResourceDefinition" => vec![
            NAME,
            at("Scope", "/spec/scope"),
            string("Versions", By(|o, _| versions(o).into())),
            CREATED,
            wide("Group", At("/spec/group", EMPTY)),
            wide("Kind", At("/spec/names/kind", EMPTY)),
            wide("ShortNames", By(|o, _| joined(o, "/spec/names/shortNames", "", ""))),
            ("Established", "boolean", 1, By(|o, _| is_established(o).into())),
        ],
        _ => return None,
    })
}

fn migrated(migration: &Value) -> String {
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
