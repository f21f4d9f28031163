//! Objects that try to gain more access than their authors have.

use serde_json::{Value, json};

use crate::authorization::{admin as boss, caller, grant, server};
use crate::raw::admin;

const CORE: &str = "/api/v1/namespaces/default";

fn container(name: &str, more: &Value) -> Value {
    let mut container = json!({"name": name, "image": "i"});
    for (key, value) in more.as_object().unwrap() {
        container[key] = value.clone();
    }
    container
}

/// `enforce-mountable-secrets` applies to every kind of Secret reference in every kind of container.
#[tokio::test]
async fn security_mountable_secrets_are_enforced_for_all_containers() {
    let admin = admin().await;
    let only = json!({"kubernetes.io/enforce-mountable-secrets": "true"});
    let account =
        json!({"metadata": {"name": "default", "annotations": only}, "secrets": [{"name": "mine"}]});
    admin.post(&format!("{CORE}/serviceaccounts"), account).await.ok();
    let variable = |secret: &str| json!({"env": [{"name": "E", "valueFrom": {"secretKeyRef": {"name": secret, "key": "k"}}}]});
    let all = |secret: &str| json!({"envFrom": [{"secretRef": {"name": secret}}]});
    let plain = json!({});
    let pods = format!("{CORE}/pods");
    let pod = |init: &Value, main: &Value, more: Value| {
        let mut spec =
            json!({"initContainers": [container("init", init)], "containers": [container("main", main)]});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({"metadata": {"name": "a"}, "spec": spec})
    };
    let volume = json!({"volumes": [{"name": "v", "secret": {"secretName": "theirs"}}]});
    let pulls = json!({"imagePullSecrets": [{"name": "theirs"}]});
    for (object, expected) in [
        (pod(&variable("theirs"), &plain, json!({})), "init container init with envVar E referencing"),
        (pod(&all("theirs"), &plain, json!({})), "init container init with envFrom referencing"),
        (pod(&plain, &variable("theirs"), json!({})), "container main with envVar E referencing"),
        (pod(&plain, &all("theirs"), json!({})), "container main with envFrom referencing"),
        (pod(&plain, &plain, volume), "volume with"),
        (pod(&plain, &plain, pulls), "imagePullSecrets[0].name=\"theirs\" is not allowed"),
    ] {
        let (code, _, message) = admin.post(&pods, object).await.status();
        assert!(code == 403 && message.contains(expected), "{message}");
    }
    admin.post(&pods, pod(&variable("mine"), &all("mine"), json!({}))).await.ok();
    let target = format!("{pods}/a/ephemeralcontainers");
    for (more, code) in [(variable("theirs"), 403), (all("theirs"), 403), (all("mine"), 200)] {
        let debugger = json!({"spec": {"ephemeralContainers": [container("debugger", &more)]}});
        let status = admin.patch(&target, "strategic-merge-patch", debugger).await.status();
        assert_eq!(status.0, code, "{more}: {}", status.2);
    }
}

/// Pod Security also applies to ephemeral containers that are added later.
#[tokio::test]
async fn security_pod_security_covers_init_and_ephemeral_containers() {
    let admin = admin().await;
    admin.post(&format!("{CORE}/serviceaccounts"), json!({"metadata": {"name": "default"}})).await.ok();
    let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    admin.patch(CORE, "merge-patch", labels).await.ok();
    let plain = json!({});
    let bad = json!({"securityContext": {"privileged": true}});
    let pods = format!("{CORE}/pods");
    let pod = |init: &Value, main: &Value| {
        let spec =
            json!({"initContainers": [container("init", init)], "containers": [container("main", main)]});
        json!({"metadata": {"name": "a"}, "spec": spec})
    };
    assert_eq!(admin.post(&pods, pod(&bad, &plain)).await.code, 403);
    assert_eq!(admin.post(&pods, pod(&plain, &bad)).await.code, 403);
    admin.post(&pods, pod(&plain, &plain)).await.ok();
    let debugger = json!({"spec": {"ephemeralContainers": [container("debugger", &bad)]}});
    let response =
        admin.patch(&format!("{pods}/a/ephemeralcontainers"), "strategic-merge-patch", debugger).await;
    assert_eq!(response.code, 403, "{response:?}");
}

/// Proxying to a loopback or link-local endpoint would reach the node itself or the cloud metadata service.
#[tokio::test]
async fn security_endpoints_reject_loopback_and_link_local_addresses() {
    let admin = admin().await;
    for (address, family) in [
        ("127.0.0.1", "IPv4"),
        ("127.8.8.8", "IPv4"),
        ("127.000.000.001", "IPv4"),
        ("0.0.0.0", "IPv4"),
        ("169.254.169.254", "IPv4"),
        ("224.0.0.1", "IPv4"),
        ("::1", "IPv6"),
        ("::", "IPv6"),
        ("fe80::1", "IPv6"),
        ("ff02::1", "IPv6"),
        ("::ffff:127.0.0.1", "IPv6"),
        ("::ffff:169.254.169.254", "IPv6"),
    ] {
        let subsets = json!([{"addresses": [{"ip": address}], "ports": [{"port": 80}]}]);
        let endpoints = json!({"metadata": {"name": "a"}, "subsets": subsets});
        let response = admin.post(&format!("{CORE}/endpoints"), endpoints).await;
        assert_eq!(response.code, 422, "{address}: {response:?}");
        let slice = json!({"metadata": {"name": "a"}, "addressType": family, "endpoints": [{"addresses": [address]}]});
        let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
        let response = admin.post(slices, slice).await;
        assert_eq!(response.code, 422, "{address}: {response:?}");
    }
}

#[tokio::test]
async fn security_external_ips_need_service_status_permission() {
    let server = server().await;
    let verbs = ["get", "create", "update", "patch"];
    let of_services = json!({"verbs": verbs, "apiGroups": [""], "resources": ["services"]});
    let of_status = json!({"verbs": verbs, "apiGroups": [""], "resources": ["services", "services/status"]});
    grant(&server, "ann", json!([of_services])).await;
    grant(&server, "cloud", json!([of_status])).await;
    let ann = caller(&server, "ann", &[]);
    let cloud = caller(&server, "cloud", &[]);
    let admin_caller = boss(&server);
    let services = format!("{CORE}/services");
    let service = |name: &str, ips: &[&str]| {
        let spec = json!({"externalIPs": ips, "ports": [{"port": 80}]});
        json!({"metadata": {"name": name}, "spec": spec, "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.7"}]}}})
    };
    let status = ann.send("POST", &services, service("a", &["192.0.2.1"])).await.status();
    let expected = "services \"a\" is forbidden: Use of external IPs is denied by admission control";
    assert_eq!(status, (403, "Forbidden".to_owned(), expected.to_owned()));
    let created = ann.send("POST", &services, service("a", &[])).await.ok();
    assert_eq!(created["status"], json!({"loadBalancer": {}}), "nobody balances it yet");
    let ips = |ips: &[&str]| json!({"spec": {"externalIPs": ips}});
    let target = format!("{services}/a");
    assert_eq!(ann.send("PATCH", &target, ips(&["192.0.2.1"])).await.code, 403);
    let ingress = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.7"}]}}});
    assert_eq!(ann.send("PATCH", &format!("{target}/status"), ingress.clone()).await.code, 403);
    ann.send("PATCH", &target, ingress).await.ok();
    assert_eq!(ann.get(&target).await.ok()["status"], json!({"loadBalancer": {}}));
    // Only users who may write `services/status` can add `externalIPs`. Others may keep or remove existing ones.
    cloud.send("PATCH", &target, ips(&["192.0.2.1", "192.0.2.2"])).await.ok();
    ann.send("PATCH", &target, json!({"metadata": {"labels": {"a": "b"}}})).await.ok();
    assert_eq!(ann.send("PATCH", &target, ips(&["192.0.2.1", "192.0.2.3"])).await.code, 403);
    ann.send("PATCH", &target, ips(&["192.0.2.1"])).await.ok();
    admin_caller.send("POST", &services, service("b", &["192.0.2.1"])).await.ok();
}
