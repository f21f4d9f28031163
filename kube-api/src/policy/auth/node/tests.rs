use bytes::Bytes;
use serde_json::{Value, json};

use super::graph::{NodeGraph, decode_edges, fingerprint};
use super::*;

fn put(graph: &mut NodeGraph, plural: &str, object: &Value) {
    let key = Bytes::from(format!("{plural}/{}", object["metadata"]["name"]));
    graph.set(&key, decode_edges(plural, object.to_string().as_bytes()).unwrap());
}

fn pod(name: &str, node: &str, spec: Value) -> Value {
    let mut pod = json!({"metadata": {"namespace": "n", "name": name, "annotations": null}, "spec": spec});
    pod["spec"]["nodeName"] = node.into();
    pod
}

/// Returns a pod with every type of object reference.
fn pod_with_all_references() -> Value {
    let spec = json!({
        "serviceAccountName": "account",
        "imagePullSecrets": [{"name": "pull"}],
        "containers": [{"env": [{"name": "a", "value": "b"}, {"valueFrom": {"configMapKeyRef": {"name": "env"}}}]}],
        "initContainers": [{"envFrom": [{"secretRef": {"name": "init"}}]}],
        "ephemeralContainers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "late"}}}]}],
        "volumes": [
            {"name": "s", "secret": {"secretName": "mounted"}}, {"name": "e", "ephemeral": {}},
            {"name": "p", "projected": {"sources": [{"configMap": {"name": "projected"}}, {"downwardAPI": {}}]}},
            {"name": "c", "persistentVolumeClaim": {"claimName": "claim"}},
        ],
        "resourceClaims": [{"name": "r", "resourceClaimName": "device"}, {"name": "t", "resourceClaimTemplateName": "x"}],
    });
    let mut pod = pod("p", "one", spec);
    pod["status"] =
        json!({"resourceClaimStatuses": [{"name": "t", "resourceClaimName": "p-t"}, {"name": "u"}]});
    pod
}

fn volume(name: &str, claim: &str) -> Value {
    let source = json!({
        "nodeStageSecretRef": {"namespace": "m", "name": name},
        "controllerPublishSecretRef": {"namespace": "m", "name": "no"},
    });
    let claim = json!({"namespace": "n", "name": claim});
    json!({"metadata": {"name": name}, "spec": {"claimRef": claim, "csi": source}})
}

const REACHABLE: [(VertexType, &str, &str); 15] = [
    (VertexType::Pod, "n", "p"),
    (VertexType::ServiceAccount, "n", "account"),
    (VertexType::Secret, "n", "pull"),
    (VertexType::Secret, "n", "init"),
    (VertexType::Secret, "n", "late"),
    (VertexType::Secret, "n", "mounted"),
    (VertexType::ConfigMap, "n", "env"),
    (VertexType::ConfigMap, "n", "projected"),
    (VertexType::Pvc, "n", "claim"),
    (VertexType::Pvc, "n", "p-e"),
    (VertexType::ResourceClaim, "n", "device"),
    (VertexType::ResourceClaim, "n", "p-t"),
    (VertexType::Pv, "", "v"),
    (VertexType::Secret, "m", "v"),
    (VertexType::VolumeAttachment, "", "a"),
];

const UNREACHABLE: [(VertexType, &str, &str); 7] = [
    (VertexType::ServiceAccount, "n", "other"),
    (VertexType::Secret, "n", "env"),
    (VertexType::Secret, "m", "pull"),
    (VertexType::Pv, "", "w"),
    (VertexType::Secret, "m", "w"),
    (VertexType::Secret, "m", "no"),
    (VertexType::ResourceClaim, "n", "x"),
];

#[test]
fn node_graph_links_node_to_objects_its_pods_reference() {
    let mut graph = NodeGraph::default();
    put(&mut graph, "pods", &pod_with_all_references());
    put(&mut graph, "pods", &pod("q", "two", json!({"serviceAccountName": "other"})));
    put(&mut graph, "persistentvolumes", &volume("v", "claim"));
    put(&mut graph, "persistentvolumes", &volume("w", "free"));
    let attachment = json!({"metadata": {"name": "a"}, "spec": {"nodeName": "one"}});
    put(&mut graph, "volumeattachments", &attachment);
    for (vertex_type, namespace, name) in REACHABLE {
        let vertex = NodeGraphVertex::new(vertex_type, namespace, name);
        assert_eq!(
            [graph.has_path("one", &vertex), graph.has_path("two", &vertex)],
            [true, false],
            "{vertex:?}"
        );
    }
    for (vertex_type, namespace, name) in UNREACHABLE {
        assert!(!graph.has_path("one", &NodeGraphVertex::new(vertex_type, namespace, name)), "{name}");
    }
}

#[test]
fn node_graph_drops_access_with_last_referencing_pod() {
    let mut graph = NodeGraph::default();
    let mut greedy = pod_with_all_references();
    let secret = NodeGraphVertex::new(VertexType::Secret, "n", "pull");
    put(&mut graph, "pods", &greedy);
    put(&mut graph, "pods", &pod("r", "one", json!({"imagePullSecrets": [{"name": "pull"}]})));
    graph.set(&"pods/\"p\"".into(), None);
    assert!(
        graph.has_path("one", &secret)
            && !graph.has_path("one", &NodeGraphVertex::new(VertexType::Pod, "n", "p"))
    );
    graph.set(&"pods/\"r\"".into(), None);
    assert!(!graph.has_path("one", &secret));
    // A mirror pod grants no access to the objects that it references.
    greedy["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    put(&mut graph, "pods", &greedy);
    assert!(
        !graph.has_path("one", &secret)
            && graph.has_path("one", &NodeGraphVertex::new(VertexType::Pod, "n", "p"))
    );
}

#[test]
fn node_graph_follows_rebound_and_deleted_volumes() {
    let mut graph = NodeGraph::default();
    let reachable = |graph: &NodeGraph| {
        ["v", "w"].map(|name| graph.has_path("one", &NodeGraphVertex::new(VertexType::Pv, "", name)))
    };
    put(&mut graph, "pods", &pod_with_all_references());
    put(&mut graph, "persistentvolumes", &volume("v", "claim"));
    put(&mut graph, "persistentvolumes", &volume("w", "claim"));
    assert_eq!(reachable(&graph), [true, true]);
    put(&mut graph, "persistentvolumes", &volume("v", "other"));
    assert_eq!(reachable(&graph), [false, true]);
    graph.set(&"persistentvolumes/\"w\"".into(), None);
    assert_eq!(reachable(&graph), [false, false]);
}

#[test]
fn node_graph_fingerprint_ignores_unrelated_pod_changes() {
    let state = std::hash::RandomState::new();
    let outline = |pod: &Value| fingerprint(pod.to_string().as_bytes(), &state).unwrap();
    let mut updated = pod_with_all_references();
    updated["status"]["phase"] = "Running".into();
    updated["metadata"]["labels"] = json!({"a": "b"});
    assert_eq!(outline(&updated), outline(&pod_with_all_references()));
    let mut moved = pod_with_all_references();
    let mut claimed = pod_with_all_references();
    moved["spec"]["nodeName"] = "two".into();
    claimed["status"]["resourceClaimStatuses"] = json!([]);
    assert!(outline(&moved) != outline(&updated) && outline(&claimed) != outline(&updated));
}
