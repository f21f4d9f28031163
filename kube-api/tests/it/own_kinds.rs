//! A caller's own kinds, with strategies and typed validation.

use std::sync::Arc;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube_api::admission::Lookup;
use kube_api::auth::AuthorizationMode;
use kube_api::convert::Converter;
use kube_api::field::FieldError;
use kube_api::kinds::{Kind, Kinds, Strategy};
use kube_api::{ApiServer, BuildError, Level, User, async_trait};
use kube_store::{MemoryStore, StoreExt};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::raw::{AdminFixture, TestResponse};

const BUCKETS: &str = "/apis/example.com/v1/buckets";
const BUCKET: &str = "/apis/example.com/v1/buckets/a";

#[derive(Deserialize)]
struct Bucket {
    spec: BucketSpec,
}

#[derive(Deserialize)]
struct BucketSpec {
    size: u8,
}

fn version(name: &str, size_field: &str) -> Value {
    let text = json!({"type": "string"});
    let spec = json!({"type": "object", "properties": {
        size_field: {"type": "integer"}, "tier": {"type": "string", "default": "hot"}, "owner": text,
    }});
    let status = json!({"type": "object", "properties": {"size": {"type": "integer"}}});
    json!({
        "name": name, "served": true, "storage": name == "v1",
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}},
        "subresources": {
            "status": {},
            "scale": {"specReplicasPath": format!(".spec.{size_field}"), "statusReplicasPath": ".status.size"},
        },
    })
}

fn crd(versions: &[Value]) -> Value {
    let names = json!({"kind": "Bucket", "plural": "buckets", "listKind": "Shelf"});
    json!({
        "metadata": {"name": "buckets.example.com"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": names, "versions": versions},
    })
}

fn plain_kind() -> Kind {
    Kind::from_crd(&crd(&[version("v1", "size")])).unwrap().remove(0)
}

pub(crate) fn typed_kind() -> Kind {
    let crd: CustomResourceDefinition = serde_json::from_value(crd(&[version("v1", "size")])).unwrap();
    Kind::of::<Bucket>(&crd).unwrap()
}

async fn serve(store: &Arc<MemoryStore>, kinds: impl IntoIterator<Item = Kind>) -> AdminFixture {
    let server = ApiServer::builder(store.clone()).kinds(Kinds::new(kinds)).build().await.unwrap();
    AdminFixture { service: server.as_user(User::admin()), server }
}

fn bucket(spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Bucket", "metadata": {"name": "a"}, "spec": spec})
}

#[track_caller]
fn assert_invalid(response: &TestResponse, expected: &str) {
    let (code, _, message) = response.status();
    assert!(code == 422 && message.contains(expected), "{code} {message}");
}

/// Defaults the owner, refuses 13 as a size in the spec or the status, and warns of updates.
#[derive(Debug)]
struct Superstitious;

impl Strategy for Superstitious {
    fn default(&self, object: &mut Value) {
        object["spec"]["owner"] = json!("nobody");
    }

    fn validate(&self, new: &Value, _: Option<&Value>) -> Vec<FieldError> {
        let unlucky = ["spec", "status"].into_iter().filter(|part| new[part]["size"] == 13);
        unlucky.map(|part| FieldError::invalid(format!("{part}.size"), 13, "is unlucky")).collect()
    }

    fn warnings(&self, _: &Value, old: Option<&Value>) -> Vec<String> {
        old.map(|_| "updated".to_owned()).into_iter().collect()
    }
}

#[tokio::test]
async fn strategy_adds_to_the_schema() {
    let mut kind = plain_kind();
    kind.strategy = Arc::new(Superstitious);
    let admin = serve(&Arc::default(), [kind]).await;

    assert_invalid(&admin.post(BUCKETS, bucket(json!({"size": "lots"}))).await, "must be of type integer");
    assert_invalid(&admin.post(BUCKETS, bucket(json!({"size": 13}))).await, "is unlucky");
    let created = admin.post(BUCKETS, bucket(json!({"size": 1, "unknown": true}))).await.ok();
    assert_eq!(created["spec"], json!({"size": 1, "tier": "hot", "owner": "nobody"}));

    for (suffix, part, field) in
        [("", "spec", "size"), ("/status", "status", "size"), ("/scale", "spec", "replicas")]
    {
        let target = format!("{BUCKET}{suffix}");
        assert_invalid(&admin.patch(&target, "merge-patch", json!({part: {field: 13}})).await, "is unlucky");
    }
    let updated = admin.patch(BUCKET, "merge-patch", json!({"spec": {"size": 2}})).await;
    assert_eq!(updated.headers["warning"], "299 - \"updated\"");
    assert_eq!(admin.get(&format!("{BUCKET}/scale")).await.ok()["spec"]["replicas"], 2);
    assert_eq!(admin.get(BUCKETS).await.ok()["kind"], "Shelf");
    assert!(admin.get("/openapi/v3/apis/example.com/v1").await.ok().to_string().contains("\"tier\""));
}

#[tokio::test]
async fn strategy_adds_to_the_rules_of_a_builtin_kind_at_any_level() {
    let maps = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let maps = Kind::clone(maps).with_validation(|map: &Value, _| match map["data"].get("password") {
        Some(_) => vec![FieldError::forbidden("data[password]", "belongs in a Secret")],
        None => Vec::new(),
    });
    for &level in Level::ALL {
        let builder = ApiServer::builder(Arc::new(MemoryStore::new())).level(level);
        let server = builder.kinds(Kinds::new([maps.clone()])).build().await.unwrap();
        assert_eq!(server.kinds().find("", "v1", "configmaps").unwrap().level(), level);

        let admin = AdminFixture { service: server.as_user(User::admin()), server };
        for (key, expected) in [("password", "belongs in a Secret"), ("not a key", "a valid config key")] {
            let map = json!({"metadata": {"name": "a"}, "data": {key: ""}});
            assert_invalid(&admin.post("/api/v1/namespaces/a/configmaps", map).await, expected);
        }
    }
}

#[derive(Debug)]
struct RenameSize;

impl Strategy for RenameSize {
    fn converter(&self) -> Option<Arc<dyn Converter>> {
        Some(Arc::new(Self))
    }
}

#[async_trait]
impl Converter for RenameSize {
    async fn convert(
        &self,
        mut objects: Vec<Value>,
        to: &str,
        _: &dyn Lookup,
    ) -> kube_api::Result<Vec<Value>> {
        for object in objects.iter_mut().filter(|object| object["apiVersion"] != to) {
            let (from, into) = if to == "example.com/v2" { ("size", "bytes") } else { ("bytes", "size") };
            // The old field is left for the schema to prune.
            object["spec"][into] = object["spec"][from].clone();
            object["apiVersion"] = json!(to);
        }
        Ok(objects)
    }
}

#[tokio::test]
async fn strategy_converter_runs_within_the_schemas() {
    let definition = crd(&[version("v1", "size"), version("v2", "bytes")]);
    assert!(Kind::of::<Bucket>(&definition).is_err(), "a type describes one version");
    let kinds = Kind::from_crd(&definition).unwrap();
    let kinds = kinds.into_iter().map(|kind| Kind { strategy: Arc::new(RenameSize), ..kind });
    let admin = serve(&Arc::default(), kinds).await;

    admin.post(BUCKETS, bucket(json!({"size": 1}))).await.ok();
    let converted = admin.get("/apis/example.com/v2/buckets/a").await.ok();
    assert_eq!(converted["spec"], json!({"bytes": 1, "tier": "hot"}));
}

#[tokio::test]
async fn typed_kind_refuses_what_its_type_or_its_validation_does() {
    let mut kind = typed_kind().with_validation(|new: &Bucket, old| match old {
        Some(old) if new.spec.size < old.spec.size => {
            vec![FieldError::forbidden("spec.size", "cannot shrink")]
        }
        _ => Vec::new(),
    });
    kind.strategy = Arc::new(Superstitious);
    let admin = serve(&Arc::default(), [kind]).await;

    let too_large = admin.post(BUCKETS, bucket(json!({"size": 300}))).await;
    let message = "spec.size: Invalid value: cannot be decoded: invalid value: integer `300`, expected u8";
    assert_eq!(too_large.status().2, format!("Bucket.example.com \"a\" is invalid: {message}"));
    assert_invalid(&admin.post(BUCKETS, bucket(json!({}))).await, "missing field `size`");

    admin.post(BUCKETS, bucket(json!({"size": 5}))).await.ok();
    let resize = async |size: u8| admin.patch(BUCKET, "merge-patch", json!({"spec": {"size": size}})).await;
    assert_invalid(&resize(4).await, "cannot shrink");
    assert_invalid(&resize(13).await, "is unlucky");
    resize(6).await.ok();
}

#[tokio::test]
async fn object_stored_before_a_typed_validation_can_be_finalized() {
    let store = Arc::default();
    let mut object = bucket(json!({"size": 300}));
    object["metadata"]["finalizers"] = json!(["example.com/empty"]);
    serve(&store, [plain_kind()]).await.post(BUCKETS, object).await.ok();

    let admin = serve(&store, [typed_kind()]).await;
    assert_invalid(
        &admin.patch(BUCKET, "merge-patch", json!({"spec": {"tier": "cold"}})).await,
        "expected u8",
    );
    admin.delete(BUCKET).await.ok();
    admin.patch(BUCKET, "merge-patch", json!({"metadata": {"finalizers": null}})).await.ok();
    assert_eq!(admin.get(BUCKET).await.code, 404);
}

#[tokio::test]
async fn store_with_only_own_kinds_and_no_version_stays_at_level_1_35() {
    let store = Arc::new(MemoryStore::new());
    store.put("/registry/health", "{}").await.unwrap();
    let admin = serve(&store, [plain_kind()]).await;
    assert_eq!(admin.server.level(), Level::LATEST);
    admin.post(BUCKETS, bucket(json!({}))).await.ok();

    store.delete("/registry/level/version").await.unwrap();
    assert_eq!(serve(&store, [plain_kind()]).await.server.level(), Level::V1_35);
}

#[tokio::test]
async fn rbac_without_its_kinds_fails_before_any_write() {
    let store = Arc::new(MemoryStore::new());
    let builder = ApiServer::builder(store.clone()).kinds(Kinds::new([plain_kind()]));
    let error = builder.authorization([AuthorizationMode::Rbac]).build().await.unwrap_err();
    assert!(matches!(error, BuildError::MissingRbacKind(_)), "{error}");
    assert_eq!(store.list("/").await.unwrap().count, 0);
}
