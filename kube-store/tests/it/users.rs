//! Auth tests: users that reach a member in a snapshot, and JSON Web Tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use kube_store::internal::simulation::{FaultyStore, StoreFault};
use kube_store::internal::{JsonWebTokens, MemoryEngine};
use kube_store::raft::{LocalNetwork, RaftConfig, RaftStore};
use kube_store::{Error, EtcdServer, EtcdStore, Member, MemoryStore, ServerConfig, Store, StoreExt};
use test_support::Deadline;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use kube_store::internal::wire::etcdserverpb as pb;

use crate::instrumented_store::{InstrumentedStore, UNREADABLE_LEASE};

pub(crate) async fn serve(server: EtcdServer) -> Channel {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(server.serve(listener, CancellationToken::new()));
    Channel::from_shared(endpoint).unwrap().connect().await.unwrap()
}

/// Returns a server configuration with the lowest bcrypt cost, since test passwords need no protection.
pub(crate) fn config() -> ServerConfig {
    ServerConfig { member: Member::default(), bcrypt_cost: 4, ..ServerConfig::default() }
}

pub(crate) async fn enable_auth(channel: Channel) {
    let mut auth = pb::auth_client::AuthClient::new(channel);
    let user = pb::AuthUserAddRequest { name: "root".into(), password: "pw".into(), ..Default::default() };
    auth.user_add(user).await.unwrap();
    auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await.unwrap();
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth.user_grant_role(grant).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
}

/// Returns whether the server rejects an unauthenticated write.
async fn rejects_anonymous(channel: Channel) -> bool {
    match EtcdStore::with_channel(channel).put("a", "stranger").await {
        Ok(_) => false,
        Err(error) => {
            assert!(error.to_string().contains("user name is empty"), "{error}");
            true
        }
    }
}

/// Covers etcd issue 14571, where a member ignored users that it received in a snapshot. Here that would
/// admit unauthenticated clients, since a member authorizes a request before proposing it.
#[tokio::test(flavor = "multi_thread")]
async fn auth_state_is_reloaded_after_snapshot_install() {
    let network = LocalNetwork::default();
    let mut members = Vec::new();
    for id in 1..=3 {
        let tick = Duration::from_millis(20);
        let config = RaftConfig { keep_entries: 5, tick, ..RaftConfig::member(id, 3) };
        let member = RaftStore::open(MemoryEngine::default(), config, network.transport(id)).await.unwrap();
        network.attach(id, member.inbox());
        members.push(Arc::new(member));
    }
    let partitioned = members[2].clone();
    let first = serve(EtcdServer::of_group(members[0].clone(), config())).await;
    let correct_server = serve(EtcdServer::of_group(partitioned.clone(), config())).await;
    let faulty_store: Arc<dyn Store> =
        Arc::new(FaultyStore::new(partitioned.clone(), StoreFault::OldRecords));
    let faulty_server = serve(EtcdServer::with_config(faulty_store, config())).await;
    for channel in [&correct_server, &faulty_server] {
        assert!(!rejects_anonymous(channel.clone()).await, "there are no users yet");
    }
    network.cut_off(&[3]);
    enable_auth(first).await;
    for n in 0..50 {
        members[0].put(format!("k{n}"), "more than the log keeps").await.unwrap();
    }
    network.cut_off(&[]);
    let revision = members[0].revision().await.unwrap();
    let deadline = Deadline::start();
    loop {
        deadline.check();
        // Retry, because the partitioned member's vote requests may have triggered elections.
        match partitioned.get("k49").await {
            Ok(Some(_)) => break,
            Ok(None) | Err(Error::Unavailable { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(partitioned.revision().await.unwrap(), revision);
    assert!(rejects_anonymous(correct_server).await, "the member knows the users");
    assert!(!rejects_anonymous(faulty_server).await, "the test notices a member that does not");
}

/// As in etcd, a JWT authenticates its user on every server that has the key, and is stale for key requests
/// once users or roles have changed. The error of a server that cannot sign matches the one observed from
/// etcd 3.5.30.
#[tokio::test]
async fn jwt_is_valid_across_servers_until_auth_revision_changes() {
    let keys = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let private = keys.serialize_pem();
    let public = keys.public_key_pem();
    let foreign = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    let store = Arc::new(MemoryStore::new());
    let server = async |private: Option<&str>, public: Option<&str>| {
        let private = private.map(str::as_bytes);
        let public = public.map(str::as_bytes);
        let tokens = JsonWebTokens::new("ES256", private, public, Duration::from_secs(300)).unwrap();
        let config = ServerConfig { json_web_tokens: Some(Arc::new(tokens)), ..config() };
        serve(EtcdServer::with_config(store.clone(), config)).await
    };
    let signer = server(Some(&private), None).await;
    let verify_only = server(None, Some(&public)).await;
    let foreign = server(Some(&foreign), None).await;
    enable_auth(signer.clone()).await;

    let token = login(&signer).await.unwrap();
    assert_eq!(login(&verify_only).await, Err("auth: token signing attempted with verify-only key".into()));
    assert_eq!(put(&foreign, &token).await, Err("etcdserver: invalid auth token".into()));
    assert_eq!(put(&verify_only, &token).await, Ok(()));
    assert_eq!(add_role(&verify_only, &token, "a").await, Ok(()));
    assert_eq!(put(&signer, &token).await, Err("etcdserver: revision of auth store is old".into()));
    assert_eq!(add_role(&signer, &token, "b").await, Ok(()), "root is root whatever the revision");
    assert_eq!(put(&verify_only, &login(&signer).await.unwrap()).await, Ok(()));
}

/// The fake clock of the JWT expiry test, in seconds.
static NOW: AtomicU64 = AtomicU64::new(1 << 30);

/// A JWT cannot be renewed, so a lease that is continuously kept alive must not expire with it.
#[tokio::test]
async fn lease_keep_alive_stream_outlives_jwt() {
    let ttl = Duration::from_secs(300);
    let tokens = JsonWebTokens::new("HS256", Some(b"secret"), None, ttl).unwrap();
    let clock = || SystemTime::UNIX_EPOCH + Duration::from_secs(NOW.load(Ordering::Relaxed));
    let config = ServerConfig { json_web_tokens: Some(Arc::new(tokens)), clock, ..config() };
    let channel = serve(EtcdServer::with_config(Arc::new(MemoryStore::new()), config)).await;
    enable_auth(channel.clone()).await;
    let token = login(&channel).await.unwrap();
    let mut leases = pb::lease_client::LeaseClient::new(channel.clone());
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 3600 };
    leases.lease_grant(with_token(grant, &token)).await.unwrap();
    let (sender, requests) = tokio::sync::mpsc::channel(1);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let send_keep_alive = async |sender: &tokio::sync::mpsc::Sender<_>| {
        sender.send(pb::LeaseKeepAliveRequest { id: 7 }).await.unwrap();
    };
    send_keep_alive(&sender).await;
    let mut responses = leases.lease_keep_alive(with_token(requests, &token)).await.unwrap().into_inner();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 3600);
    NOW.fetch_add(ttl.as_secs(), Ordering::Relaxed);
    assert_eq!(put(&channel, &token).await, Err("etcdserver: invalid auth token".into()));
    send_keep_alive(&sender).await;
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 3600);
}

#[tokio::test]
async fn lease_is_not_revoked_while_its_keys_cannot_be_authorized() {
    let channel = serve(EtcdServer::with_config(Arc::new(InstrumentedStore::default()), config())).await;
    let mut leases = pb::lease_client::LeaseClient::new(channel.clone());
    leases.lease_grant(pb::LeaseGrantRequest { id: UNREADABLE_LEASE, ttl: 3600 }).await.unwrap();
    enable_auth(channel.clone()).await;
    let token = login(&channel).await.unwrap();

    let revoked =
        leases.lease_revoke(with_token(pb::LeaseRevokeRequest { id: UNREADABLE_LEASE }, &token)).await;

    assert_eq!(revoked.map(drop).map_err(|status| status.code()), Err(tonic::Code::Unavailable));
}

#[tokio::test]
async fn snapshot_fails_rather_than_omitting_a_lease() {
    let channel = serve(EtcdServer::with_config(Arc::new(InstrumentedStore::default()), config())).await;
    let mut leases = pb::lease_client::LeaseClient::new(channel.clone());
    leases.lease_grant(pb::LeaseGrantRequest { id: UNREADABLE_LEASE, ttl: 3600 }).await.unwrap();

    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel);
    let first_chunk = match maintenance.snapshot(pb::SnapshotRequest {}).await {
        Ok(chunks) => chunks.into_inner().message().await,
        Err(status) => Err(status),
    };

    assert_eq!(first_chunk.map(drop).map_err(|status| status.code()), Err(tonic::Code::Unavailable));
}

async fn login(channel: &Channel) -> Result<String, String> {
    let mut auth = pb::auth_client::AuthClient::new(channel.clone());
    let credentials = pb::AuthenticateRequest { name: "root".into(), password: "pw".into() };
    auth.authenticate(credentials).await.map(|response| response.into_inner().token).map_err(status_message)
}

async fn put(channel: &Channel, token: &str) -> Result<(), String> {
    let request = pb::PutRequest { key: "k".into(), ..Default::default() };
    let mut kv = pb::kv_client::KvClient::new(channel.clone());
    kv.put(with_token(request, token)).await.map(drop).map_err(status_message)
}

async fn add_role(channel: &Channel, token: &str, name: &str) -> Result<(), String> {
    let request = pb::AuthRoleAddRequest { name: name.into() };
    let mut auth = pb::auth_client::AuthClient::new(channel.clone());
    auth.role_add(with_token(request, token)).await.map(drop).map_err(status_message)
}

fn with_token<T>(message: T, token: &str) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

#[expect(clippy::needless_pass_by_value, reason = "what map_err gives")]
fn status_message(status: tonic::Status) -> String {
    status.message().to_owned()
}
