use http_body::Body as _;
use http_body_util::BodyExt;
use kube_api_http::format::ResponseFormat;
use kube_api_kinds::kinds::Kinds;
use kube_api_kinds::table::partial_object;
use kube_api_schema::{object, protobuf};
use serde_json::{Value, json};

use super::*;
use crate::cache::WatchEventType;

const FORMS: [ObjectRepresentation; 2] = [ObjectRepresentation::Object, ObjectRepresentation::Metadata];
const COUNT: usize = 2 * MIN_COMPRESSED_ITEMS;

fn config_map(number: usize, text: &str) -> Arc<CacheEntry> {
    let metadata = json!({"name": format!("map-{number}"), "annotations": {"note": "and so on ".repeat(40)}});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"text": text}});
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    Arc::new(CacheEntry::new(kind, "/a".into(), object::encode(&map).unwrap(), 1000).unwrap())
}

fn random_text(seed: usize, length: usize) -> String {
    let mut rng = fastrand::Rng::with_seed(seed as u64);
    std::iter::repeat_with(|| rng.alphanumeric()).take(length).collect()
}

/// Returns runs of similar objects: small ones, ones that get their own chunk, and ones too large for a delta.
fn mixed_config_maps() -> Vec<Arc<CacheEntry>> {
    let length = |run: usize| [0, 900, 9000, 100, 2000, 0, 300][run % 7] + if run == 3 { 33_000 } else { 0 };
    (0..COUNT).map(|number| config_map(number, &random_text(number / 8, length(number / 8)))).collect()
}

fn render(form: ObjectRepresentation, entry: &CacheEntry) -> Value {
    let object = serde_json::from_slice(&entry.bytes()).unwrap();
    if form == ObjectRepresentation::Metadata { partial_object(&object) } else { object }
}

fn delta(entry: &CacheEntry) -> Option<&Arc<Delta>> {
    entry.protobuf.delta(ObjectRepresentation::Object).get()?.as_ref()
}

async fn check_list(form: ObjectRepresentation, entries: &[Arc<CacheEntry>]) {
    let mut fields = match form {
        ObjectRepresentation::Metadata => {
            json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadataList"})
        }
        _ => json!({"apiVersion": "v1", "kind": "ConfigMapList"}),
    };
    let header = ListEnvelope { form, fields: fields.clone(), items_field: "items" };
    let body = encode_list(&header, entries.to_vec()).await;
    fields["items"] = entries.iter().map(|entry| render(form, entry)).collect();
    let expected = protobuf::encode(&fields).unwrap();
    assert_eq!(body.size_hint().exact(), Some(expected.len() as u64));
    assert!(body.collect().await.unwrap().to_bytes() == expected);
}

#[tokio::test]
async fn protobuf_list_is_identical_with_and_without_cached_deltas() {
    let mut entries = mixed_config_maps();
    for form in FORMS {
        check_list(form, &[]).await;
        check_list(form, &entries[..40]).await;
        check_list(form, &entries).await;
        entries[50] = config_map(50, "changed");
        check_list(form, &entries).await;
    }
}

#[tokio::test]
async fn protobuf_list_caches_deltas_only_for_many_similar_objects() {
    let similar = Vec::from_iter((0..COUNT).map(|number| config_map(number, "same")));
    let unlike = Vec::from_iter((0..COUNT).map(|number| config_map(number, &random_text(number, 1000))));
    let few = &similar[..MIN_COMPRESSED_ITEMS - 1];
    for (entries, deltas) in [(few, 0), (&similar[..], COUNT - 1), (&unlike[..], 0)] {
        check_list(ObjectRepresentation::Object, entries).await;
        assert_eq!(entries.iter().filter_map(|entry| delta(entry)).count(), deltas);
    }
}

#[tokio::test]
async fn protobuf_list_caches_no_deltas_for_secrets() {
    let kind = Kinds::builtin().find("", "v1", "secrets").unwrap();
    let metadata = json!({"name": "a", "annotations": {"applied": "YWJj".repeat(100)}});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});
    let entry =
        |_| Arc::new(CacheEntry::new(kind, "/a".into(), object::encode(&secret).unwrap(), 1).unwrap());
    let entries = Vec::from_iter((0..COUNT).map(entry));
    for (form, list) in FORMS.into_iter().zip(["SecretList", "PartialObjectMetadataList"]) {
        let header =
            ListEnvelope { form, fields: json!({"apiVersion": "v1", "kind": list}), items_field: "items" };
        let body = encode_list(&header, entries.clone()).await.collect().await.unwrap().to_bytes();
        assert!(body.len() > 400 * COUNT, "{list}");
    }
    for form in FORMS {
        assert!(entries.iter().all(|entry| entry.protobuf.delta(form).get().is_none()));
    }
}

#[test]
fn protobuf_watch_events_are_identical_with_and_without_cached_deltas() {
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let entries = mixed_config_maps();
    for form in FORMS {
        let mut encoder = ProtobufWatchEncoder::new(kind, form).unwrap();
        let expected = Vec::from_iter(
            entries
                .iter()
                .map(|entry| ResponseFormat::Protobuf.encode_watch_event("ADDED", &render(form, entry))),
        );
        for encode in [ProtobufWatchEncoder::encode_initial, ProtobufWatchEncoder::encode_live] {
            for (entry, expected) in entries.iter().zip(&expected) {
                let event = SharedWatchEvent::new(WatchEventType::Added, Arc::clone(entry));
                assert_eq!(&encode(&mut encoder, &event), expected);
            }
        }
    }
    assert!(delta(&entries[COUNT - 1]).is_some());
}
