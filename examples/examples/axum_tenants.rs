//! A platform inside an axum application: the application authenticates its users, and each tenant has an API server of
//! its own over one shared store.
//!
//! `cargo run --example axum_tenants`, and then:
//!
//! ```sh
//! URL=http://127.0.0.1:8080/tenants/acme/apis/example.com/v1/buckets
//! BUCKET='{"apiVersion": "example.com/v1", "kind": "Bucket", "metadata": {"name": "photos"}, "spec": {"replicas": 3}}'
//! curl -H "Authorization: Bearer $TOKEN" --json "$BUCKET" "$URL"
//! curl -H "Authorization: Bearer $TOKEN" "$URL"
//! ```
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use kube_api::auth::{self, Authorizer, Decision};
use kube_api::field::FieldError;
use kube_api::kinds::{Kind, Kinds};
use kube_api::kube_store::{MemoryStore, RootedStore, Store};
use kube_api::serde_json::json;
use kube_api::tower::ServiceExt;
use kube_api::{ApiServer, User, async_trait};
use serde::Deserialize;

const TENANTS: [&str; 2] = ["acme", "globex"];

#[derive(Deserialize)]
struct Bucket {
    spec: BucketSpec,
}

#[derive(Deserialize)]
struct BucketSpec {
    replicas: u8,
}

fn bucket_kind() -> Result<Kind, Box<dyn Error>> {
    // With kube-rs's derive macro, this is `Bucket::crd()`.
    let spec = json!({"type": "object", "properties": {"replicas": {"type": "integer"}}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let crd = json!({
        "metadata": {"name": "buckets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"kind": "Bucket", "plural": "buckets"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });

    Ok(Kind::of::<Bucket>(&crd)?.with_validation(|new: &Bucket, _old| {
        let mut errors = Vec::new();
        if new.spec.replicas.is_multiple_of(2) {
            errors.push(FieldError::invalid("spec.replicas", new.spec.replicas, "must be odd"));
        }
        errors
    }))
}

/// Allows everything to the members of one tenant, and nothing to others.
#[derive(Debug)]
struct Members {
    group: String,
}

#[async_trait]
impl Authorizer for Members {
    async fn authorize(&self, request: &auth::Request) -> Decision {
        if request.user.is_in(&self.group) {
            Decision::Allow("a member".into())
        } else {
            Decision::Deny("not a member of this tenant".into())
        }
    }
}

/// The application's users by their tokens. Your own sessions or single sign-on go here.
type Sessions = Arc<HashMap<String, User>>;

async fn authenticate(State(sessions): State<Sessions>, mut request: Request, next: Next) -> Response {
    let value = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some(user) = value.and_then(|value| sessions.get(value.strip_prefix("Bearer ")?)) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };

    request.extensions_mut().insert(user.clone());
    next.run(request).await
}

async fn call_api(
    State(server): State<ApiServer>,
    Extension(user): Extension<User>,
    request: Request,
) -> Response {
    server.as_user(user).oneshot(request).await.into_response()
}

async fn application(sessions: Sessions) -> Result<Router, Box<dyn Error>> {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let buckets = bucket_kind()?;

    let mut router = Router::new();
    for tenant in TENANTS {
        // Without the last slash, the root of `acme` would contain that of `acme2`.
        let root = RootedStore::new(store.clone(), format!("/tenants/{tenant}/"));
        let server = ApiServer::builder(Arc::new(root))
            .kinds(Kinds::new([buckets.clone()]))
            .authorizer(Arc::new(Members { group: format!("tenant:{tenant}") }))
            .build()
            .await?;

        let api = Router::new().fallback(call_api).with_state(server);
        router = router.nest_service(&format!("/tenants/{tenant}"), api);
    }
    Ok(router.layer(middleware::from_fn_with_state(sessions, authenticate)))
}

fn member_of(tenant: &str) -> User {
    User::new(format!("admin@{tenant}"), [format!("tenant:{tenant}")])
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut sessions = HashMap::new();
    for tenant in TENANTS {
        let token = uuid::Uuid::new_v4().to_string();
        println!("TOKEN={token}   # for {tenant}");
        sessions.insert(token, member_of(tenant));
    }

    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    Ok(axum::serve(listener, application(Arc::new(sessions)).await?).await?)
}

#[tokio::test]
async fn tenants_reach_only_their_own_buckets() -> Result<(), Box<dyn Error>> {
    let sessions = TENANTS.map(|tenant| (format!("token-{tenant}"), member_of(tenant)));
    let application = application(Arc::new(sessions.into())).await?;

    for (token, tenant, replicas, expected) in [
        ("token-acme", "acme", 3, StatusCode::CREATED),
        ("token-acme", "acme", 3, StatusCode::CONFLICT),
        ("token-acme", "globex", 3, StatusCode::FORBIDDEN),
        ("unknown", "globex", 3, StatusCode::UNAUTHORIZED),
        ("token-globex", "globex", 2, StatusCode::UNPROCESSABLE_ENTITY),
        ("token-globex", "globex", 3, StatusCode::CREATED),
    ] {
        let bucket = json!({"apiVersion": "example.com/v1", "kind": "Bucket",
            "metadata": {"name": "photos"}, "spec": {"replicas": replicas}});
        let request = Request::post(format!("/tenants/{tenant}/apis/example.com/v1/buckets"))
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::CONTENT_TYPE, "application/json")
            .body(bucket.to_string())?;
        assert_eq!(application.clone().oneshot(request).await?.status(), expected, "{token} at {tenant}");
    }
    Ok(())
}
