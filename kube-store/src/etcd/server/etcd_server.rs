//! The etcd API server: its configuration, the state that its services share, and the serving loop.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch as watched;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::alarm::AlarmStore;
use super::auth::{AuthConfig, AuthStore, AuthenticatedCaller, JsonWebTokens};
use super::group::ClusterMembership;
use super::health::GrpcHealthService;
use super::metrics::EtcdServerMetrics;
use super::{convert, http1, router, rpc, watch};
use crate::engine::DiskMetrics;
use crate::etcd::r#gen::{etcdserverpb as pb, v3electionpb, v3lockpb};
use crate::net::accepted_connection::AcceptedConnection;
use crate::net::client_identity::ClientIdentity;
use crate::net::listen::{self, AcceptConfig, Keepalive, Listener};
use crate::{QuotaStatus, Revision, Store, StoreStatus};

/// The etcd version whose API is implemented. Clients use it for feature detection.
pub(super) const VERSION: &str = "3.5.21";

/// The bytes by which a gRPC message may exceed the request size limit, as in etcd.
const GRPC_OVERHEAD_BYTES: usize = 512 << 10;

/// This server's entry in the cluster's member list.
///
/// Requires the `server` feature.
#[derive(Debug, Clone, Default)]
pub struct Member {
    /// The member's name.
    pub name: String,
    /// The advertised client URLs, such as `http://127.0.0.1:2379`.
    pub client_urls: Vec<String>,
    /// The advertised peer URLs, such as `http://127.0.0.1:2380`.
    pub peer_urls: Vec<String>,
}

/// Settings of an [`EtcdServer`].
///
/// Requires the `server` feature.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// This server's member entry. Default: no name and no URLs.
    pub member: Member,
    /// Maximum number of operations in one list of a transaction, including nested ones. Default 128, as in etcd and
    /// the store.
    pub max_txn_ops: usize,
    /// The store's maximum request size, in bytes. A message that exceeds it by half a MiB is rejected before it is
    /// read; one in between gets the store's error. Default 1.5 MiB, as in etcd and the store.
    pub max_request_bytes: usize,
    /// The quota that `status` reports, in bytes, unless the store [has its own figure](StoreStatus::quota). Default 8 GiB.
    pub quota_bytes: u64,
    /// Whether a `NOSPACE` alarm rejects all puts until it is disarmed. If not, it only reports that the store was full, and the
    /// store's own quota decides. Default true, as in etcd.
    pub space_alarm_blocks_puts: bool,
    /// The bcrypt cost of password hashes (log2 of the rounds), from 4 to 31. Default 10, as in etcd.
    pub bcrypt_cost: u32,
    /// TTL of an auth token, counted from its last use. Default 5 minutes, as in etcd.
    pub token_ttl: Duration,
    /// Issues JWTs instead of this crate's own tokens. All members need the same keys. Default none.
    #[doc(hidden)]
    pub json_web_tokens: Option<Arc<JsonWebTokens>>,
    /// Whether a request without a token is authenticated as the user named in its client certificate. Only enable it
    /// where client certificates are required. Default false.
    pub client_cert_auth: bool,
    /// The latency above which a write counts as slow in the metrics. Default 100 ms, as in etcd.
    pub slow: Duration,
    /// Whether `/metrics` includes request latencies by method. Default false, as in etcd.
    pub extensive_metrics: bool,
    /// Whether the JSON gateway is served under `/v3/`. Default true, as in etcd.
    pub json_gateway: bool,
    /// The storage engine's metrics, for `/metrics`. Default none.
    #[doc(hidden)]
    pub disk: Option<Arc<DiskMetrics>>,
    /// Peer traffic metrics, for `/metrics`. Default none.
    ///
    /// Requires the `raft` feature.
    #[cfg(feature = "raft")]
    #[doc(hidden)]
    pub peers: Option<Arc<crate::raft::peer::PeerMetrics>>,
    /// Keepalive probing of idle connections. Default as in etcd; `None` disables it.
    #[doc(hidden)]
    pub keepalive: Option<Keepalive>,
    /// The wall clock for token expiry, which members must share since all of them accept a token. Default: the system
    /// clock.
    pub clock: fn() -> SystemTime,
}

#[expect(clippy::disallowed_methods, reason = "this is the default of `ServerConfig::clock`")]
fn system_clock() -> SystemTime {
    SystemTime::now()
}

impl ServerConfig {
    /// Returns the maximum size of a request message, which is also the size of watch response fragments.
    pub(super) fn max_message_bytes(&self) -> usize {
        self.max_request_bytes.saturating_add(GRPC_OVERHEAD_BYTES)
    }
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            member: Member::default(),
            max_txn_ops: 128,
            max_request_bytes: 3 << 19,
            quota_bytes: 8 << 30,
            space_alarm_blocks_puts: true,
            bcrypt_cost: 10,
            token_ttl: Duration::from_secs(300),
            json_web_tokens: None,
            client_cert_auth: false,
            slow: Duration::from_millis(100),
            extensive_metrics: false,
            json_gateway: true,
            disk: None,
            #[cfg(feature = "raft")]
            peers: None,
            keepalive: Some(Keepalive::default()),
            clock: system_clock,
        }
    }
}

/// Serves the etcd v3 gRPC API on any store, as a single member or (feature `raft`) as a member of a Raft group: the
/// KV, Watch, Lease, Cluster, Maintenance, Auth, Lock, Election and gRPC health services. The same port serves
/// `/health`, `/livez`, `/readyz`, `/metrics` and `/version` over HTTP, and all methods through etcd's JSON gateway
/// under `/v3/`: `curl http://127.0.0.1:2379/v3/kv/range -d '{"key":"Zm9v"}'`.
///
/// # Where it differs from etcd 3.4
/// A differential test sends the same random traffic to this server and to etcd 3.4 (or 3.5, if that is
/// installed), and finds only the differences listed here. Differences in request handling:
/// - A transaction that puts a key and also deletes it, by an open-ended range or in a later sibling of the nested
///   transaction that puts it, is rejected as a duplicate key, as etcd documents; etcd itself executes it.
/// - A range with a sort target other than the key, a limit and no sort order is sorted before the limit applies; etcd
///   applies the limit first, so it does not return the first keys of that order. Ties are in key order; in etcd their
///   order is arbitrary.
/// - Transactions nest at most 16 deep.
/// - A negative watch start revision means the next revision.
/// - Duplicate keys in a transaction are checked last, after alarms and permissions.
/// - While a `CORRUPT` alarm is active, reads are rejected too; etcd keeps serving them.
/// - A user's permission on a single key also covers a range from that key that ends before it; etcd allows only some
///   such ranges.
/// - Granting a permission again for the same range updates it; etcd may keep both if another range starts at the same
///   key.
/// - A permission on an empty range, such as one that ends where it starts, is granted, as in 3.4; 3.5 rejects it.
/// - The request size limit applies to the sum of keys and values; etcd measures the encoded request.
///
/// Differences in responses:
/// - A lease's keys are listed in sorted order; in etcd they are unordered.
/// - After a leader change, a lease keeps its remaining TTL, but gets at least five minutes or its granted TTL,
///   whichever is less, as in etcd with lease checkpoints; without them etcd renews all leases.
/// - When a watch catches up, a response has up to a thousand revisions, as in etcd, but at most about 16 MiB unless a
///   single revision is larger. Its header carries the newest revision of its events, up to which the watch has
///   delivered everything; etcd sends its current revision. Synced watches get one response per revision.
/// - A progress request is answered once all watches of the stream have delivered everything, as in etcd 3.5; 3.4
///   answers immediately. A watch from a future revision sends no progress notifications until then, as in etcd 3.6.
/// - `hashKV` of a compacted revision is rejected, as in 3.4; 3.5 still has the hashes of some.
/// - The `alarm` response has a header, as in 3.5; 3.4's has none.
/// - `hashKV` returns the same hash as etcd. (On a store that does not know sub-revisions, such as one backed by etcd,
///   they are synthesized for keys unchanged since the last compaction.) `hash` cannot match: etcd hashes its whole
///   database, including the members' random IDs and URLs. Ours covers keys and history.
/// - Lock and election errors carry the gRPC code of the underlying failure; in etcd they are all `Unknown`.
/// - `AuthStatus` is supported, as in 3.5. Its auth revision also counts enabling authentication, and does not count
///   no-op changes: it is what serializes changes made through different members.
/// - Changing the password of a no-password user does not set one, as in 3.5; 3.4 stores it, to no effect.
/// - Getting a user with an empty name fails for that reason, as in 3.4; 3.5 reports that the user is not found.
/// - A member removal that would leave too few members fails with `FailedPrecondition`, as in 3.4; `Unknown` in 3.5.
/// - Invalid member URLs, such as those without a port, are rejected; etcd accepts any in a member update, and stops if
///   it cannot use them.
/// - A learner whose URLs are updated stays a learner; etcd loses that flag.
/// - A snapshot has no member list: the new members are specified on restore. It contains the token signing key, but
///   not the tombstones of the compaction revision itself, as in 3.4; those of 3.5.30 contain them.
/// - Outside a Raft group, the member ID and cluster ID are both 1, the term is always 1, and the Raft index is the
///   revision; members cannot be added or removed.
/// - In a group, a member creates a watch without a start revision only once it has caught up with the leader. Changes
///   to users, roles or alarms take effect on other members a moment later.
/// - Tokens are signed, so every member accepts them; using one extends its TTL only on that member. JWTs are as in
///   etcd, except that ES512 and RSA keys under 2048 bits are rejected, EdDSA is supported, as in 3.6, and a token with
///   a later auth revision may read.
/// - The quota counts the space in use, not the database size, so deleting and compacting frees space, once the alarm
///   is disarmed, without defragmentation. `dbSize` can exceed the quota, since it includes reclaimable space and the
///   Raft log: to monitor the quota use `dbSizeInUse`, which never exceeds it by more than the auth records and
///   the [reserve](crate::Config::quota_reserve_bytes).
/// - `status` reports version 3.5.21, and the sizes of the store's own engine.
///
/// # Metrics
/// `/metrics` uses etcd's names, types and labels. A test compares them with etcd's, and lists what is missing and why:
/// metrics about bbolt, the v2 API, snapshot files, the gRPC proxy, Go, or compaction batches. Some differ in meaning:
/// a commit is one sync, so `etcd_disk_wal_fsync_duration_seconds` and `etcd_disk_backend_commit_duration_seconds` are
/// equal; client bytes are counted per connection, inside TLS. An outcome that has never occurred has no series. Only
/// the `kube-store` program has disk and peer metrics, and JWTs.
///
/// The database size is the space on disk, excluding preallocated space; the size in use is the retained data plus its
/// bookkeeping overhead in memory. The difference is reclaimed by the engine when more than half of the log is garbage,
/// or immediately by `defragment`, which does not block other requests. Each member applies its own quota, so one with
/// a smaller quota than the others raises its alarm when it serves a request itself. A store whose
/// [quota](crate::Config::quota_bytes) leaves out the history reports what counts against it as the size in use.
///
/// # JSON
/// Everything under `/v3/` behaves like etcd 3.5's gateway; a test compares the responses byte for byte. Differences:
/// error messages for malformed JSON are our own; a repeated field that appears twice is concatenated, where etcd takes
/// the second; there are no WebSockets, CORS headers or trailers. A request may be twice as large as over gRPC. A
/// client certificate's Common Name does not authenticate there, as in etcd, which like this server rejects a client
/// that has one once authentication is enabled.
///
/// # Authentication
/// With authentication enabled, more is denied than in 3.4. Compaction and all maintenance except `status` require
/// root. Leases, `status` and empty transactions require an authenticated user. A put in a transaction needs the same
/// permissions for `prev_kv` and its lease as a standalone put. A lease TTL request with keys requires read permission
/// on them. Every branch of every nested transaction is checked. Logging in as a no-password user gives the same error
/// as a wrong password.
///
/// Requires the `server` feature.
///
/// The client in this example requires the `etcd` feature.
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use kube_store::tokio_util::sync::CancellationToken;
/// use kube_store::{EtcdServer, EtcdStore, MemoryStore, ServerConfig, StoreExt};
///
/// let store = Arc::new(MemoryStore::new());
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let endpoint = format!("http://{}", listener.local_addr()?);
/// let shutdown = CancellationToken::new();
/// tokio::spawn(EtcdServer::with_config(store.clone(), ServerConfig::default()).serve(listener, shutdown.clone()));
///
/// let client = EtcdStore::connect(endpoint).await?;
/// client.put("color", "green").await?;
/// assert_eq!(store.get("color").await?.unwrap().value, "green");
/// shutdown.cancel();
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct EtcdServer {
    pub(super) store: Arc<dyn Store>,
    pub(super) group: ClusterMembership,
    pub(super) config: Arc<ServerConfig>,
    pub(super) auth: Arc<AuthStore>,
    pub(super) alarms: Arc<AlarmStore>,
    pub(super) metrics: Arc<EtcdServerMetrics>,
    pub(super) feeds: Arc<watch::SharedEventBuffers>,
    /// The client certificate identity of the connection that this clone serves.
    client_identity: ClientIdentity,
    /// Ends long-running requests, such as watches, on shutdown.
    pub(super) shutdown: CancellationToken,
}

pub(super) type RpcResult<T> = Result<Response<T>, Status>;

impl EtcdServer {
    /// The etcd version reported to clients.
    pub const RELEASE: &str = VERSION;

    /// Creates a server for `store` with the default limits.
    pub fn new(store: Arc<dyn Store>, member: Member) -> Self {
        Self::with_config(store, ServerConfig { member, ..ServerConfig::default() })
    }

    /// Creates a server for `store` with the given configuration.
    pub fn with_config(store: Arc<dyn Store>, config: ServerConfig) -> Self {
        let member = Arc::new(config.member.clone());
        Self::in_group(store, ClusterMembership::Standalone(member), config)
    }

    /// Creates a server for a member of a Raft group. The group has its own member list, so `config.member` is ignored.
    ///
    /// Requires the `raft` feature.
    #[cfg(feature = "raft")]
    pub fn of_group(store: Arc<crate::raft::RaftStore>, config: ServerConfig) -> Self {
        Self::in_group(store.clone(), ClusterMembership::Raft(store), config)
    }

    fn in_group(store: Arc<dyn Store>, group: ClusterMembership, config: ServerConfig) -> Self {
        let member = group.header_fields().member;
        let metrics = Arc::new(EtcdServerMetrics::new(config.extensive_metrics));
        group.count_leader_changes(&metrics);
        let auth = AuthConfig {
            bcrypt_cost: config.bcrypt_cost,
            token_ttl: config.token_ttl,
            jwt: config.json_web_tokens.clone(),
            trusts_certificates: config.client_cert_auth,
            clock: config.clock,
        };
        Self {
            group,
            auth: Arc::new(AuthStore::new(store.clone(), auth)),
            alarms: Arc::new(AlarmStore::new(store.clone(), member, config.space_alarm_blocks_puts)),
            metrics,
            feeds: Arc::default(),
            client_identity: ClientIdentity::default(),
            shutdown: CancellationToken::new(),
            config: Arc::new(config),
            store,
        }
    }

    /// Returns the gRPC services, for serving them alongside others.
    pub fn routes(&self) -> Routes {
        use pb::auth_server::AuthServer;
        use pb::cluster_server::ClusterServer;
        use pb::kv_server::KvServer;
        use pb::lease_server::LeaseServer;
        use pb::maintenance_server::MaintenanceServer;
        use pb::watch_server::WatchServer;
        use tonic_health::pb::health_server::HealthServer;
        use v3electionpb::election_server::ElectionServer;
        use v3lockpb::lock_server::LockServer;
        let max_message_bytes = self.config.max_message_bytes();
        macro_rules! service {
            ($service:ident) => {
                $service::new(self.clone()).max_decoding_message_size(max_message_bytes)
            };
        }
        Routes::new(service!(KvServer))
            .add_service(service!(WatchServer))
            .add_service(service!(LeaseServer))
            .add_service(service!(ClusterServer))
            .add_service(service!(MaintenanceServer))
            .add_service(service!(AuthServer))
            .add_service(service!(LockServer))
            .add_service(service!(ElectionServer))
            .add_service(HealthServer::new(GrpcHealthService { shutdown: self.shutdown.clone() }))
    }

    /// Serves on `listener` until `shutdown`; then closes watches and lets in-flight requests finish.
    pub async fn serve(self, listener: impl Into<Listener>, shutdown: CancellationToken) -> io::Result<()> {
        self.serve_on(listener.into(), None, shutdown).await
    }

    /// Serves over TLS on `listener` until `shutdown`. Each connection uses the current TLS configuration, so
    /// certificates can be rotated; it must offer the ALPN protocols `h2` and `http/1.1`, and decides which clients are
    /// accepted.
    pub async fn serve_tls(
        self,
        listener: impl Into<Listener>,
        tls: watched::Receiver<Arc<rustls::ServerConfig>>,
        shutdown: CancellationToken,
    ) -> io::Result<()> {
        self.serve_on(listener.into(), Some(tls), shutdown).await
    }

    /// Serves only `/health`, `/livez`, `/readyz`, `/metrics` and `/version`, for probes and for Prometheus, until `shutdown`.
    #[doc(alias = "listen-metrics-urls")]
    pub async fn serve_pages(
        self,
        listener: impl Into<Listener>,
        tls: Option<watched::Receiver<Arc<rustls::ServerConfig>>>,
        shutdown: CancellationToken,
    ) -> io::Result<()> {
        let connections = listen::connections(listener.into(), self.accept_config(tls), shutdown.clone());
        let router = router::RequestRouter::health_and_metrics_only(self);
        let stop = shutdown.clone();
        listen::serve_each(connections, shutdown, |connection| {
            http1::serve(connection, router.clone(), stop.clone())
        })
        .await;
        Ok(())
    }

    fn accept_config(&self, tls: Option<watched::Receiver<Arc<rustls::ServerConfig>>>) -> AcceptConfig {
        AcceptConfig { tls, keepalive: self.config.keepalive, traffic: self.metrics.traffic.clone() }
    }

    async fn serve_on(
        mut self,
        listener: Listener,
        tls: Option<watched::Receiver<Arc<rustls::ServerConfig>>>,
        shutdown: CancellationToken,
    ) -> io::Result<()> {
        self.shutdown = shutdown.clone();
        let router = router::RequestRouter::new(self.clone());
        let connections = listen::connections(listener, self.accept_config(tls), shutdown.clone());
        listen::serve_each(connections, shutdown, |connection| {
            self.clone().serve_connection(connection, router.clone())
        })
        .await;
        Ok(())
    }

    async fn serve_connection(mut self, mut connection: AcceptedConnection, router: router::RequestRouter) {
        let shutdown = self.shutdown.clone();
        match shutdown.run_until_cancelled(connection.speaks_http2()).await {
            Some(Ok(true)) => {
                self.client_identity = connection.client_identity().clone();
                let router = router.with_client_identity(&self.client_identity);
                rpc::serve(connection, self, router, shutdown).await;
            }
            Some(Ok(false)) => http1::serve(connection, router, shutdown).await,
            // The connection failed, or the server shut down, before there was a request to answer.
            Some(Err(_)) | None => {}
        }
    }

    pub(super) async fn store_status(&self) -> Result<StoreStatus, Status> {
        self.store.status().await.map_err(convert::status)
    }

    /// Returns the database size: the bytes on disk, but at least the bytes in use.
    pub(super) fn db_size(&self, status: &StoreStatus) -> u64 {
        status.bytes_on_disk.max(status.bytes).max(self.quota(status).used)
    }

    pub(super) fn quota(&self, status: &StoreStatus) -> QuotaStatus {
        status.quota.unwrap_or(QuotaStatus { used: status.bytes, limit: self.config.quota_bytes })
    }

    pub(super) async fn revision(&self) -> Result<Revision, Status> {
        Ok(self.store_status().await?.revision)
    }

    /// Returns a response header with the store's current revision.
    pub(super) async fn header(&self) -> Result<Option<pb::ResponseHeader>, Status> {
        Ok(self.group.header_fields().header(self.revision().await?))
    }

    pub(super) async fn caller<T>(&self, request: &Request<T>) -> Result<AuthenticatedCaller, Status> {
        self.auth.caller(request.metadata(), self.client_identity(request)).await
    }

    /// Returns the client certificate identity of a request's connection.
    pub(super) fn client_identity<'a, T>(&'a self, request: &'a Request<T>) -> &'a ClientIdentity {
        request.extensions().get().unwrap_or(&self.client_identity)
    }

    /// Unwraps the request if the caller is root or authentication is disabled.
    pub(super) async fn authorize_admin<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.caller(&request).await?.require_root()?;
        Ok(request.into_inner())
    }
}

pub(super) fn response_mismatch() -> Status {
    Status::internal("store response does not match the requested operation")
}

/// The error for a request with `hasleader` while the cluster has no leader.
pub(super) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// The error for a request that a learner does not serve.
pub(super) fn not_supported_for_learner() -> Status {
    Status::unavailable("etcdserver: rpc not supported for learner")
}
