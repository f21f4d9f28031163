use bytes::Bytes;
use serde_json::{Value, json};

use super::graph::{Graph, fact, outline};
use super::*;

fn put(graph: &mut Graph, plural: &str, object: &Value) {
    let key = Bytes::from(format!("{plural}/{}", object["metadata"]["name"]));
    graph.set(&key, fact(plural, object.to_string().as_bytes()).unwrap());
}

fn pod(name: &str, node: &str, spec: Value) -> Value {
    let mut pod = json!({"metadata": {"namespace": "n", "name": name, "annotations": null}, "spec": spec});
    pod["spec"]["nodeName"] = node.into();
    pod
}

/// A pod that refers to everything that one can.
fn greedy() -> Value {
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

const REACHED: [(What, &str, &str); 15] = [
    (What::Pod, "n", "p"),
    (What::Account, "n", "account"),
    (What::Secret, "n", "pull"),
    (What::Secret, "n", "init"),
    (What::Secret, "n", "late"),
    (What::Secret, "n", "mounted"),
    (What::ConfigMap, "n", "env"),
    (What::ConfigMap, "n", "projected"),
    (What::Claim, "n", "claim"),
    (What::Claim, "n", "p-e"),
    (What::ResourceClaim, "n", "device"),
    (What::ResourceClaim, "n", "p-t"),
    (What::Volume, "", "v"),
    (What::Secret, "m", "v"),
    (What::Attachment, "", "a"),
];

const UNREACHED: [(What, &str, &str); 7] = [
    (What::Account, "n", "other"),
    (What::Secret, "n", "env"),
    (What::Secret, "m", "pull"),
    (What::Volume, "", "w"),
    (What::Secret, "m", "w"),
    (What::Secret, "m", "no"),
    (What::ResourceClaim, "n", "x"),
];

#[test]
fn a_node_has_to_do_with_what_its_pods_refer_to() {
    let mut graph = Graph::default();
    put(&mut graph, "pods", &greedy());
    put(&mut graph, "pods", &pod("q", "two", json!({"serviceAccountName": "other"})));
    put(&mut graph, "persistentvolumes", &volume("v", "claim"));
    put(&mut graph, "persistentvolumes", &volume("w", "free"));
    let attachment = json!({"metadata": {"name": "a"}, "spec": {"nodeName": "one"}});
    put(&mut graph, "volumeattachments", &attachment);
    for (what, namespace, name) in REACHED {
        let thing = Thing::new(what, namespace, name);
        assert_eq!([graph.reaches("one", &thing), graph.reaches("two", &thing)], [true, false], "{thing:?}");
    }
    for (what, namespace, name) in UNREACHED {
        assert!(!graph.reaches("one", &Thing::new(what, namespace, name)), "{name}");
    }
}

#[test]
fn it_ends_with_the_last_pod() {
    let (mut graph, mut greedy) = (Graph::default(), greedy());
    let secret = Thing::new(What::Secret, "n", "pull");
    put(&mut graph, "pods", &greedy);
    put(&mut graph, "pods", &pod("r", "one", json!({"imagePullSecrets": [{"name": "pull"}]})));
    graph.set(&"pods/\"p\"".into(), None);
    assert!(graph.reaches("one", &secret) && !graph.reaches("one", &Thing::new(What::Pod, "n", "p")));
    graph.set(&"pods/\"r\"".into(), None);
    assert!(!graph.reaches("one", &secret));
    // What a node makes gives it nothing.
    greedy["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    put(&mut graph, "pods", &greedy);
    assert!(!graph.reaches("one", &secret) && graph.reaches("one", &Thing::new(What::Pod, "n", "p")));
}

#[test]
fn what_a_pod_tells_of_itself_is_not_looked_at() {
    let state = std::hash::RandomState::new();
    let outline = |pod: &Value| outline(pod.to_string().as_bytes(), &state).unwrap();
    let mut told = greedy();
    told["status"]["phase"] = "Running".into();
    told["metadata"]["labels"] = json!({"a": "b"});
    assert_eq!(outline(&told), outline(&greedy()));
    let (mut moved, mut claimed) = (greedy(), greedy());
    moved["spec"]["nodeName"] = "two".into();
    claimed["status"]["resourceClaimStatuses"] = json!([]);
    assert!(outline(&moved) != outline(&told) && outline(&claimed) != outline(&told));
}
