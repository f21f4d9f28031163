use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;
use crate::auth::{self, Authentication, Authorizer, Decision, TokenAuthenticator, TokenOwner};
use crate::token::TokenError;
use crate::{ApiServer, User};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The share of one tenant in each pool.
const SHARE: usize = 1 << 20;
const TENANT: &str = "system:serviceaccount:default:a";
const SAME_TENANT: &str = "system:serviceaccount:default:b";
const BYSTANDER: &str = "system:serviceaccount:bystander:a";

/// Takes a token as the name of its user, who may do anything.
#[derive(Debug)]
struct TrustAll;

#[async_trait]
impl TokenAuthenticator for TrustAll {
    async fn authenticate(&self, token: &str, _: &[String]) -> Result<Option<TokenOwner>, TokenError> {
        Ok(Some(TokenOwner::new(User::new(token, ["tenants"]))))
    }
}

#[async_trait]
impl Authorizer for TrustAll {
    async fn authorize(&self, _: &auth::Request) -> Decision {
        Decision::Allow(Arc::default())
    }
}

async fn server() -> ApiServer {
    builder(Config { memory_bytes: 16 * SHARE, ..Config::default() }).build().await.unwrap()
}

fn builder(config: Config) -> crate::Builder {
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).config(config);
    let authentication = Authentication { tokens: vec![Arc::new(TrustAll)], ..Authentication::default() };
    builder.authentication(authentication).authorizer(Arc::new(TrustAll))
}

async fn send(server: &ApiServer, user: &str, request: http::request::Builder, body: Body) -> Response<Body> {
    let request = request.header("authorization", format!("Bearer {user}"));
    server
        .clone()
        .oneshot(request.header("content-type", "application/json").body(body).unwrap())
        .await
        .unwrap()
}

async fn get(server: &ApiServer, user: &str, suffix: &str) -> Response<Body> {
    send(server, user, Request::get(format!("{MAPS}{suffix}")), Body::empty()).await
}

async fn create(server: &ApiServer, user: &str, bytes: usize) -> StatusCode {
    let object = json!({"metadata": {"generateName": "a"}, "data": {"a": "a".repeat(bytes)}});
    send(server, user, Request::post(MAPS), object.to_string().into()).await.status()
}

#[tokio::test(start_paused = true)]
async fn watches_of_a_namespaces_service_accounts_are_limited_together() {
    let server = server().await;
    let mut open = Vec::new();
    for _ in 0..SHARE / STREAM_BYTES {
        open.push(get(&server, TENANT, "?watch=true").await);
    }
    assert!(open.iter().all(|response| response.status() == 200));

    assert_eq!(get(&server, SAME_TENANT, "?watch=true").await.status(), 429);
    assert_eq!(get(&server, BYSTANDER, "?watch=true").await.status(), 200);
    assert_eq!(create(&server, TENANT, 20_000).await, 201);

    open.pop();
    assert_eq!(get(&server, SAME_TENANT, "?watch=true").await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn component_watches_are_limited_only_in_tenants_namespaces() {
    let server = server().await;
    for (path, expected) in [("/api/v1/configmaps", 20), (MAPS, SHARE / STREAM_BYTES)] {
        let mut open = Vec::new();
        for _ in 0..20 {
            let request = Request::get(format!("{path}?watch=true"));
            open.push(send(&server, "system:serviceaccount:kube-system:a", request, Body::empty()).await);
        }
        assert_eq!(open.iter().filter(|response| response.status() == 200).count(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_upload_refuses_only_its_tenants_large_bodies() {
    let server = server().await;
    let body = futures::stream::iter([Bytes::from(vec![b' '; SHARE])]).chain(futures::stream::pending());
    let mut stalled = Box::pin(send(&server, TENANT, Request::post(MAPS), Body::stream(body)));
    tokio::time::timeout(Duration::from_secs(1), &mut stalled).await.unwrap_err();

    assert_eq!(create(&server, TENANT, 20_000).await, 429);
    assert_eq!(create(&server, TENANT, 10).await, 201);
    assert_eq!(create(&server, BYSTANDER, 20_000).await, 201);

    drop(stalled);
    assert_eq!(create(&server, TENANT, 20_000).await, 201);
}

#[tokio::test(start_paused = true)]
async fn unread_snapshot_holds_back_only_its_tenants_large_requests() {
    let server = server().await;
    for _ in 0..11 {
        assert_eq!(create(&server, TENANT, SHARE / 10).await, 201);
    }

    for (suffix, encoding) in [("", "identity"), ("", "gzip"), ("?watch=true", "identity")] {
        let request = Request::get(format!("{MAPS}{suffix}")).header("accept-encoding", encoding);
        let unread = send(&server, TENANT, request, Body::empty()).await;
        assert_eq!(unread.status(), 200);

        assert_eq!(get(&server, TENANT, "").await.status(), 429, "{suffix} {encoding}");
        assert_eq!(create(&server, TENANT, 20_000).await, 429);
        assert_eq!(get(&server, TENANT, "?limit=1").await.status(), 200);
        assert_eq!(get(&server, BYSTANDER, "").await.status(), 200);

        let close = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(unread);
        };
        let (waited, ()) = tokio::join!(get(&server, TENANT, ""), close);
        assert_eq!(waited.status(), 200);
    }
}

#[tokio::test(start_paused = true)]
async fn watcher_that_falls_behind_the_memory_budget_gets_410() {
    let server = server().await;
    let watch = get(&server, TENANT, "?watch=true").await;
    for _ in 0..20 {
        assert_eq!(create(&server, BYSTANDER, SHARE / 10).await, 201);
    }
    assert_eq!(get(&server, BYSTANDER, "?limit=1").await.status(), 200);

    let event: Value =
        serde_json::from_slice(&watch.into_body().collect().await.unwrap().to_bytes()).unwrap();
    assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(410)));
}

#[tokio::test(start_paused = true)]
async fn unsent_watch_events_count_against_their_tenant() {
    let server = server().await;
    let mut watch = get(&server, TENANT, "?watch=true").await.into_body();
    let mut unsent = Vec::new();
    for _ in 0..2 {
        assert_eq!(create(&server, BYSTANDER, SHARE / 2).await, 201);
        unsent.push(watch.frame().await.unwrap());
    }
    assert_eq!(create(&server, TENANT, 20_000).await, 429);

    drop(unsent);
    assert_eq!(create(&server, TENANT, 20_000).await, 201);
}

/// Starts a server on which the priority level that the test's users share has one seat.
async fn server_with_one_seat() -> ApiServer {
    let config = Config {
        memory_bytes: 16 * SHARE,
        max_requests_inflight: 1,
        max_mutating_requests_inflight: 1,
        ..Config::default()
    };
    builder(config).build().await.unwrap()
}

async fn assert_bystander_writes_promptly(server: &ApiServer) {
    let created = tokio::time::timeout(Duration::from_secs(1), create(server, BYSTANDER, 10));
    assert_eq!(created.await.unwrap(), 201);
}

#[tokio::test(start_paused = true)]
async fn request_that_waits_for_memory_holds_no_seats() {
    let server = server_with_one_seat().await;
    for _ in 0..11 {
        assert_eq!(create(&server, TENANT, SHARE / 10).await, 201);
    }
    let unread = get(&server, TENANT, "?watch=true").await;

    let list = async { get(&server, TENANT, "").await.status() };
    let mut waiting = Box::pin(futures::future::join(list, create(&server, TENANT, 20_000)));
    tokio::time::timeout(Duration::from_secs(1), &mut waiting).await.unwrap_err();
    assert_bystander_writes_promptly(&server).await;

    drop(unread);
    assert_eq!(waiting.await, (StatusCode::OK, StatusCode::CREATED));
}

#[tokio::test(start_paused = true)]
async fn stalled_http2_upload_gives_its_seats_to_queued_requests() {
    let server = server_with_one_seat().await;
    let (sender, receiver) = futures::channel::mpsc::unbounded();
    let request = Request::post(MAPS).version(Version::HTTP_2);
    let mut stalled = Box::pin(send(&server, TENANT, request, Body::stream(receiver)));
    tokio::time::timeout(Duration::from_secs(1), &mut stalled).await.unwrap_err();

    let bystander = async {
        assert_bystander_writes_promptly(&server).await;
        sender.unbounded_send(Bytes::from(r#"{"metadata": {"name": "late"}}"#)).unwrap();
        sender.close_channel();
    };
    let (response, ()) = tokio::join!(stalled, bystander);
    assert_eq!(response.status(), 201);
}
