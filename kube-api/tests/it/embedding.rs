//! A server inside another program: its users, their limits, and the server's background work.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use kube_api::auth::{self, AuthorizationMode, Authorizer, Decision};
use kube_api::kinds::Kinds;
use kube_api::{ApiServer, AsUser, Body, BuildError, Builder, Config, User, async_trait};
use kube_store::{Error, MemoryStore, RangeRequest, RootedStore, Store, StoreExt};
use tokio::time::sleep;
use tower::ServiceExt;

use crate::own_kinds::typed_kind;
use crate::raw::{AdminFixture, admin, collect};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn builder(config: Config) -> Builder {
    ApiServer::builder(Arc::new(MemoryStore::new())).config(config)
}

async fn open_server(config: Config) -> ApiServer {
    builder(config).authorization([AuthorizationMode::AlwaysAllow]).build().await.unwrap()
}

async fn get(service: &AsUser, target: &str) -> Response<Body> {
    service.clone().oneshot(Request::get(target).body(String::new()).unwrap()).await.unwrap()
}

async fn create(service: AsUser, target: &str) -> u16 {
    let body = r#"{"metadata": {"generateName": "a"}, "spec": {"size": 1}}"#.to_owned();
    let request = Request::post(target).header("content-type", "application/json").body(body).unwrap();
    service.oneshot(request).await.unwrap().status().as_u16()
}

#[tokio::test]
async fn default_authorizer_grants_nothing_by_name() {
    let own = builder(Config::default()).kinds(Kinds::new([typed_kind()])).build().await.unwrap();
    for (server, target) in [(own, "/apis/example.com/v1/buckets"), (admin().await.server, MAPS)] {
        for name in ["kube-scheduler", "kube-controller-manager", "kube-proxy", "node:a", "apiserver"] {
            let user = server.as_user(User::new(format!("system:{name}"), ["system:nodes"]));
            assert_eq!(get(&user, "/api/v1/services").await.status(), 403, "{name}");
            assert_eq!(get(&user, "/apis").await.status(), 200, "{name}");
            assert_eq!(create(user, target).await, 403, "{name}");
        }
        assert_eq!(create(server.as_user(User::admin()), target).await, 201);
    }
}

#[tokio::test]
async fn wrapped_authorizer_keeps_its_denial() {
    #[derive(Debug)]
    struct Wrapper(Option<Box<Wrapper>>);

    #[async_trait]
    impl Authorizer for Wrapper {
        async fn authorize(&self, request: &auth::Request) -> Decision {
            match &self.0 {
                Some(inner) => inner.authorize(request).await,
                None => Decision::Deny("suspended".into()),
            }
        }
    }

    let wrapper = Arc::new(Wrapper(Some(Box::new(Wrapper(None)))));
    let builder = builder(Config::default()).authorizer(wrapper);
    let server = builder.authorization([AuthorizationMode::AlwaysAllow]).build().await.unwrap();
    let (code, _, message) =
        collect(get(&server.as_user(User::new("ann", ["a"])), MAPS).await).await.status();
    assert!(code == 403 && message.ends_with("suspended"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn as_user_is_subject_to_the_limit_on_requests_and_as_component_is_not() {
    for priority_and_fairness in [true, false] {
        let limits =
            Config { max_requests_inflight: 2, max_mutating_requests_inflight: 2, ..Config::default() };
        let server = open_server(Config { priority_and_fairness, ..limits }).await;
        let user = User::new("ann", ["a"]);
        for (service, is_limited) in
            [(server.as_user(user.clone()), true), (server.as_component(user), false)]
        {
            // A request counts until its response has been read.
            let mut unread = Vec::new();
            for _ in 0..20 {
                unread.push(get(&service, MAPS).await);
            }
            let is_refused = unread.iter().any(|response| response.status() == 429);
            assert_eq!(is_refused, is_limited, "priority and fairness: {priority_and_fairness}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn as_user_is_subject_to_the_limit_on_streams_whatever_the_name() {
    // A client's share is four watches.
    let server = open_server(Config { memory_bytes: 16 << 20, ..Config::default() }).await;
    let user = User::new("system:kube-scheduler", ["system:nodes"]);
    for (service, expected) in [(server.as_user(user.clone()), 4), (server.as_component(user), 8)] {
        let mut watches = Vec::new();
        for _ in 0..8 {
            watches.push(get(&service, "/api/v1/configmaps?watch=true").await);
        }
        assert_eq!(watches.iter().filter(|response| response.status() == 200).count(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn defaults_are_those_of_the_binary() {
    let server = builder(Config::default()).build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    sleep(Duration::from_secs(1)).await;
    admin.get("/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/catch-all").await.ok();
    let leases = admin.get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases").await.ok();
    assert_eq!(leases["items"][0]["metadata"]["labels"]["kubernetes.io/hostname"], "127.0.0.1");
    assert_eq!(leases["items"][0].get("kind"), None);
}

#[tokio::test]
async fn build_error_tells_an_invalid_setting() {
    let invalid = builder(Config { max_body_bytes: 0, ..Config::default() }).build().await;
    assert!(matches!(invalid, Err(BuildError::InvalidConfig(_))), "{invalid:?}");
}

#[tokio::test(start_paused = true)]
async fn compaction_keeps_one_interval_of_history_unless_it_is_off() {
    for (compaction_interval, compacts) in
        [(Config::default().compaction_interval, true), (Duration::ZERO, false)]
    {
        let config =
            kube_store::Config { auto_compaction: kube_store::AutoCompaction::Off, ..Default::default() };
        let store = Arc::new(MemoryStore::with_config(config).unwrap());
        let builder = ApiServer::builder(store.clone());
        let _server =
            builder.config(Config { compaction_interval, ..Config::default() }).build().await.unwrap();
        let is_compacted = async |revision| {
            let read = store.range(RangeRequest::key("/key").at_revision(revision)).await;
            matches!(read, Err(Error::Compacted { .. }))
        };

        let early = store.head().await.unwrap();
        store.put("/key", "").await.unwrap();
        sleep(Duration::from_secs(301)).await;
        let recent = store.head().await.unwrap();
        assert!(!is_compacted(early).await);
        sleep(Duration::from_secs(300)).await;
        assert_eq!((is_compacted(early).await, is_compacted(recent).await), (compacts, false));
    }
}

#[tokio::test(start_paused = true)]
async fn tenants_are_apart_and_their_tasks_end_when_they_are_dropped() {
    let store = Arc::new(MemoryStore::new());
    store.put("/start", "").await.unwrap();
    let alive_tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let tasks_of_the_store = alive_tasks();
    let tenant = |root: &'static str| ApiServer::builder(Arc::new(RootedStore::new(store.clone(), root)));
    let rbac = [AuthorizationMode::Node, AuthorizationMode::Rbac];
    let servers = [
        tenant("/a/").build().await.unwrap(),
        tenant("/b/").authorization(rbac).build().await.unwrap(),
        tenant("/c/").kinds(Kinds::new([typed_kind()])).build().await.unwrap(),
    ];

    assert_eq!(create(servers[0].as_user(User::admin()), "/api/v1/namespaces").await, 201);
    for (server, expected) in servers.iter().zip([5, 4]) {
        let list = collect(get(&server.as_user(User::admin()), "/api/v1/namespaces").await).await.ok();
        assert_eq!(list["items"].as_array().unwrap().len(), expected);
    }

    drop(servers);
    sleep(Duration::from_secs(60)).await;
    assert_eq!((alive_tasks(), Arc::strong_count(&store)), (tasks_of_the_store, 1));
}
