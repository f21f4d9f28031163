use std::sync::Arc;

use kube_api_schema::protobuf;
use kube_store::{MemoryStore, PutRequest, Store, StoreExt};
use serde_json::{Value, json};

use super::*;

/// Returns a raw store in upstream's layout under the prefix `/k`, and a wrapper that translates its keys and
/// values.
async fn stores() -> (Arc<dyn Store>, Arc<dyn Store>) {
    let raw: Arc<dyn Store> = Arc::new(MemoryStore::new());
    assert!(UpstreamKeyTranslation::detect(&*raw, "/k").await.unwrap().is_none());
    raw.put("/k/namespaces/default", "{}").await.unwrap();
    let keys = UpstreamKeyTranslation::detect(&*raw, "/k").await.unwrap().unwrap();
    (raw.clone(), UpstreamValueTranslation::new(kube_api_schema::Level::V1_35).over(keys.over(raw)))
}

#[tokio::test]
async fn objects_use_upstream_keys_and_encoding() {
    let (raw, view) = stores().await;
    for (native_key, upstream_key, version, kind, value_prefix) in [
        ("core/nodes/n0", "minions/n0", "v1", "Node", "k8s\0"),
        ("core/services/a/b", "services/specs/a/b", "v1", "Service", "k8s\0"),
        ("core/endpoints/a/b", "services/endpoints/a/b", "v1", "Endpoints", "k8s\0"),
        ("networking.k8s.io/ingresses/a/b", "ingress/a/b", "networking.k8s.io/v1", "Ingress", "k8s\0"),
        ("a.example/pods/a/b", "a.example/pods/a/b", "a.example/v1", "Pod", "{"),
    ] {
        let key = format!("/registry/{native_key}");
        let object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": "b"}});
        view.put(key.clone(), object.to_string()).await.unwrap();
        assert!(
            raw.get(format!("/k/{upstream_key}"))
                .await
                .unwrap()
                .unwrap()
                .value
                .starts_with(value_prefix.as_bytes()),
            "{native_key}"
        );
        let prefix = key.split('/').take(4).collect::<Vec<_>>().join("/");
        let range = kube_store::KeyRange::Range(format!("{prefix}/").into(), format!("{prefix}0").into());
        let [found] = view.range(kube_store::RangeRequest::new(range)).await.unwrap().kvs.try_into().unwrap();
        assert!(
            found.key == key && found.value.starts_with(format!("{{\"kind\":\"{kind}\"").as_bytes()),
            "{found:?}"
        );
    }
}

#[tokio::test]
async fn write_that_would_drop_unknown_field_is_rejected() {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "b"}});
    let with = |field: &[u8]| {
        let head = b"k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\x12";
        [head, &[u8::try_from(field.len()).unwrap()][..], field].concat()
    };
    let mut newer = map.clone();
    newer["metadata"]["mood"] = "new".into();
    let (raw, view) = stores().await;
    for (stored, field) in [
        (with(b"\x78\x01"), Some("field 15 of ConfigMap")),
        (newer.to_string().into_bytes(), Some("field mood of ObjectMeta")),
        (with(b"\x78\x00\x72\x02\x0a\x00"), None),
        (protobuf::encode(&map).unwrap(), None),
    ] {
        raw.put("/k/configmaps/a/b", stored).await.unwrap();
        let found = view.get("/registry/core/configmaps/a/b").await.unwrap().unwrap();
        let written = view.put_if(PutRequest::new(found.key, map.to_string()), found.mod_revision).await;
        match field {
            Some(field) => assert!(written.unwrap_err().to_string().contains(field), "{field}"),
            None => drop(written.unwrap()),
        }
    }
}

#[test]
fn v1beta1_crd_conversion_copies_shared_fields_to_each_version() {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let mut stored = json!({"apiVersion": "apiextensions.k8s.io/v1beta1", "spec": {"version": "v1", "validation": schema,
        "additionalPrinterColumns": [{"JSONPath": ".a"}], "versions": [{"name": "v1"}, {"name": "v2"}],
        "conversion": {"strategy": "Webhook", "webhookClientConfig": {"url": "u"}, "conversionReviewVersions": ["v1"]}}});
    crd::to_v1(&mut stored);
    let version =
        |name| json!({"name": name, "schema": schema, "additionalPrinterColumns": [{"jsonPath": ".a"}]});
    let webhook: Value = json!({"clientConfig": {"url": "u"}, "conversionReviewVersions": ["v1"]});
    assert_eq!(
        stored["spec"],
        json!({"versions": [version("v1"), version("v2")], "conversion": {"strategy": "Webhook", "webhook": webhook}})
    );
}

#[tokio::test]
async fn node_port_allocation_updates_upstream_bitmap() {
    let (raw, view) = stores().await;
    let range = 30000..=32767;
    raw.put("/k/ranges/servicenodeports", &b"k8s\0\x12\x11\x12\x0b31000-31999\x1a\x02\x02\x01"[..])
        .await
        .unwrap();
    for (port, is_allocated, changes) in [
        (31000, true, false),
        (31009, true, false),
        (30999, true, false),
        (31999, true, true),
        (31009, false, true),
        (31009, true, true),
        (31999, true, false),
    ] {
        assert_eq!(NodePortBitmap::set(&*view, &range, port, is_allocated).await.unwrap(), changes, "{port}");
    }
}
