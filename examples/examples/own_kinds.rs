//! A platform with only its own kinds: an API server without pods, nodes or namespaces, and a kube-rs client of it.
//!
//! `cargo run --example own_kinds`
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::error::Error;
use std::sync::Arc;

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use kube::runtime::wait::await_condition;
use kube::{Api, Client};
use kube_api::field::FieldError;
use kube_api::kinds::{Kind, Kinds};
use kube_api::kube_store::MemoryStore;
use kube_api::serde_json::{Value, from_value, json};
use kube_api::{ApiServer, User};
use serde::Deserialize;

/// Any type that serde can decode will do, such as one that derives kube-rs's `CustomResource`.
#[derive(Deserialize)]
struct Bucket {
    spec: BucketSpec,
}

#[derive(Deserialize)]
struct BucketSpec {
    replicas: u8,
}

/// The rules that the schema does not state. `old` is the stored bucket in an update.
fn validate(new: &Bucket, old: Option<&Bucket>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if new.spec.replicas.is_multiple_of(2) {
        errors.push(FieldError::invalid("spec.replicas", new.spec.replicas, "must be odd"));
    }
    if old.is_some_and(|old| new.spec.replicas < old.spec.replicas) {
        errors.push(FieldError::forbidden("spec.replicas", "cannot be lowered"));
    }
    errors
}

/// With kube-rs's derive macro, this is `Bucket::crd()`.
fn bucket_crd() -> Value {
    let spec = json!({"type": "object", "properties": {"replicas": {"type": "integer", "minimum": 1, "default": 3}}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({
        "metadata": {"name": "buckets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"kind": "Bucket", "plural": "buckets"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

fn bucket(name: &str, spec: &Value) -> Result<DynamicObject, Box<dyn Error>> {
    Ok(from_value(
        json!({"apiVersion": "example.com/v1", "kind": "Bucket", "metadata": {"name": name}, "spec": spec}),
    )?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let kind = Kind::of::<Bucket>(&bucket_crd())?.with_validation(validate);
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).kinds(Kinds::new([kind])).build().await?;
    let client = Client::new(server.as_user(User::admin()), "default");

    for group in client.list_api_groups().await?.groups {
        println!("serving {}", group.name);
    }

    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Bucket"));
    let buckets: Api<DynamicObject> = Api::all_with(client, &resource);
    buckets.create(&PostParams::default(), &bucket("photos", &json!({}))?).await?;
    let exists = |bucket: Option<&DynamicObject>| bucket.is_some();
    let watched = await_condition(buckets.clone(), "photos", exists).await?.ok_or("the bucket is gone")?;
    println!("photos has the spec {}", watched.data["spec"]);

    // The schema refuses the first, the type the second, and `validate` the others.
    for replicas in [0, 301, 4, 1] {
        let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
        match buckets.patch("photos", &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) => println!("refused with {}: {}", status.code, status.message),
            other => return Err(format!("an invalid bucket was not refused: {other:?}").into()),
        }
    }
    Ok(())
}
