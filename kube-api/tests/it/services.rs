//! Service type changes, and the values that the server fills in for Services, PVCs and CSRs.

use serde_json::{Value, json};

use crate::raw::{AdminFixture, admin};

const SERVICES: &str = "/api/v1/namespaces/default/services";

fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

/// Changes a Service's type like `kubectl edit`, sending all other fields unchanged.
async fn change_type(admin: &AdminFixture, name: &str, ty: &str) -> Value {
    let path = format!("{SERVICES}/{name}");
    let mut object = admin.get(&path).await.ok();
    object["spec"]["type"] = ty.into();
    if ty == "ExternalName" {
        object["spec"]["externalName"] = "a.b".into();
    }
    admin.put(&path, object).await.ok()["spec"].take()
}

#[tokio::test]
async fn service_type_change_releases_cluster_ip_and_node_port() {
    let admin = admin().await;
    let created = service("a", json!({"type": "NodePort", "ports": [{"port": 80}]}));
    let spec = admin.post(SERVICES, created).await.ok()["spec"].take();
    let port = spec["ports"][0]["nodePort"].clone();
    let address = spec["clusterIP"].clone();
    assert!(port.as_u64().is_some());
    let taken = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
    assert_eq!(admin.post(SERVICES, service("b", taken.clone())).await.code, 422);
    let spec = change_type(&admin, "a", "ClusterIP").await;
    assert_eq!((&spec["clusterIP"], spec["ports"][0].get("nodePort")), (&address, None));
    admin.post(SERVICES, service("b", taken)).await.ok();
    let spec = change_type(&admin, "a", "LoadBalancer").await;
    assert_ne!(spec["ports"][0]["nodePort"], port, "somebody else has it");
    let spec = change_type(&admin, "a", "ExternalName").await;
    assert_eq!((spec.get("clusterIP"), spec.get("ipFamilies")), (None, None));
    let free = json!({"clusterIP": address, "ports": [{"port": 80}]});
    admin.post(SERVICES, service("c", free)).await.ok();
    let spec = change_type(&admin, "a", "NodePort").await;
    assert_ne!(spec["clusterIP"], address, "somebody else has it");
}

#[tokio::test]
async fn load_balancer_with_local_traffic_policy_allocates_health_check_node_port() {
    let admin = admin().await;
    let local = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 53, "name": "t"}, {"port": 53, "name": "u", "protocol": "UDP"}]});
    let spec = admin.post(SERVICES, service("a", local)).await.ok()["spec"].take();
    let check = spec["healthCheckNodePort"].clone();
    let tcp = &spec["ports"][0]["nodePort"];
    let udp = &spec["ports"][1]["nodePort"];
    assert!(tcp == udp && *tcp != check, "{spec}");
    let requested = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": check}]});
    assert_eq!(admin.post(SERVICES, service("b", requested.clone())).await.code, 422);
    assert_eq!(change_type(&admin, "a", "NodePort").await.get("healthCheckNodePort"), None);
    admin.post(SERVICES, service("b", requested)).await.ok();
}

#[tokio::test]
async fn pvc_gets_default_storage_class_and_protection_finalizer() {
    const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
    let admin = admin().await;
    let mark = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    for (name, annotations) in [("a", json!({})), ("b", mark)] {
        let metadata = json!({"name": name, "annotations": annotations});
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata, "provisioner": "x.y/z"});
        admin.post(CLASSES, class).await.ok();
    }
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim =
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c"}, "spec": spec});
    let claim = admin.post("/api/v1/namespaces/default/persistentvolumeclaims", claim).await.ok();
    assert_eq!(claim["spec"]["storageClassName"], "b");
    assert_eq!(claim["metadata"]["finalizers"], json!(["kubernetes.io/pvc-protection"]));
}

#[tokio::test]
async fn csr_username_is_set_from_authenticated_user() {
    let admin = admin().await;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
    let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, request);
    let spec = json!({"request": encoded, "signerName": "a.b/c", "usages": ["client auth"], "username": "system:admin"});
    let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "r"}, "spec": spec});
    let created = admin.post("/apis/certificates.k8s.io/v1/certificatesigningrequests", request).await.ok();
    assert_eq!(created["spec"]["username"], "kubernetes-admin");
}
