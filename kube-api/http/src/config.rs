//! The API server's configuration.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};
use kube_api_kinds::lookup::InProcessWebhook;
use kube_api_schema::Level;
use kube_api_schema::gates::FeatureGates;
use kube_shared_base::Clock;
use kube_shared_base::memory_limit;

use crate::{BuildError, EndpointReconciler};

/// In-process webhooks, by host name.
#[derive(Debug, Clone, Default)]
pub struct Webhooks(BTreeMap<String, Arc<dyn InProcessWebhook>>);

// `Config` is publicly unwind safe, and a panic in the caller cannot leave a shared webhook handler in an
// inconsistent state.
impl std::panic::UnwindSafe for Webhooks {}
impl std::panic::RefUnwindSafe for Webhooks {}

impl Webhooks {
    /// Registers `webhook` for `host`.
    pub fn insert(&mut self, host: impl Into<String>, webhook: Arc<dyn InProcessWebhook>) {
        self.0.insert(host.into(), webhook);
    }

    /// Returns the webhook that is registered for `host`.
    pub fn get(&self, host: &str) -> Option<Arc<dyn InProcessWebhook>> {
        self.0.get(host).cloned()
    }
}

/// The configuration of an `ApiServer`.
#[derive(Debug, Clone)]
pub struct Config {
    /// The CIDR for Service cluster IPs. Its first address belongs to the `kubernetes` Service. Default:
    /// 10.96.0.0/12.
    pub service_cidr: IpNet,
    /// A Service CIDR of the other IP family, for dual-stack Services or those that request that family.
    /// Default: none.
    pub secondary_service_cidr: Option<IpNet>,
    /// The node port range for NodePort and LoadBalancer Services. Default: 30000-32767.
    pub node_ports: RangeInclusive<u16>,
    /// The address at which pods reach this server. It becomes the endpoint of the `kubernetes` Service,
    /// unless it is a loopback address. Default: 127.0.0.1.
    pub advertise_address: IpAddr,
    /// The port that is advertised with `advertise_address`. Default: 6443.
    pub advertise_port: u16,
    /// Issuer of service account tokens. Default: `https://kubernetes.default.svc.cluster.local`.
    pub issuer: String,
    /// Audiences of service account tokens that this server accepts. Default: the issuer.
    pub audiences: Vec<String>,
    /// The PKCS#8 PEM of the P-256 key that signs service account tokens. Without a key, tokens are neither
    /// issued nor accepted, and creating a pod does not wait for the `default` ServiceAccount, so a test needs no
    /// controller. Default: none.
    pub service_account_key: Option<String>,
    /// The maximum size of a request body, in bytes. Default: 3 MiB.
    pub max_body_bytes: usize,
    /// The memory of the machine, in bytes, from which the server takes its shares. The histories and watcher queues
    /// of all kinds get a sixteenth. One client gets a sixteenth for its uploads and streams, beyond which it is
    /// refused with 429, and another for its large reads and writes, beyond which they wait. The service accounts of
    /// a namespace count as one client. Default: the machine's memory, or the limit of the process's cgroup.
    pub memory_bytes: usize,
    /// The timeout for requests other than watches and streams. Default: 60 s.
    pub request_timeout: Duration,
    /// A watch without `timeoutSeconds` ends after a random time between one and two times this value.
    /// Default: 30 min.
    pub min_watch_timeout: Duration,
    /// The size in bytes of each kind's change history, which lets watches start from a past resourceVersion.
    /// All but the last 100 changes are evicted after five to ten minutes. For Events, and with
    /// `pack_objects`, a sixteenth is kept in memory and the rest is replayed from the store. A kind whose
    /// objects are larger than this in total keeps at least a sixteenth of their size. When all kinds
    /// together exceed their share of `memory_bytes`, the one that takes the most keeps less. Default: 8 MiB.
    pub watch_ring_bytes: usize,
    /// Whether the watch cache compresses objects that have not changed recently. An object that resembles
    /// others shrinks to a third or less, and takes about a microsecond longer to read. An in-process store
    /// shares its bytes with the cache, so there this saves memory only together with
    /// [`kube_store::Config::pack`]. Default: true.
    pub pack_objects: bool,
    /// The maximum number of changes queued for one watcher before it is terminated. Default: 8192.
    pub watch_queue: usize,
    /// The maximum number of bytes queued for one watcher before it is terminated. Default: 64 MiB.
    pub watch_queue_bytes: usize,
    /// Maximum number of read-only requests in flight; 0 for no limit. Watches, logs and streaming sessions do not
    /// count, and neither `ApiServer::as_component` nor the group `system:masters` are ever rejected. Default: 400.
    pub max_requests_inflight: usize,
    /// Maximum number of mutating requests in flight, with the same exemptions as for read-only requests; 0 for no
    /// limit. Default: 200.
    pub max_mutating_requests_inflight: usize,
    /// The interval between bookmarks for watches that allow them. Those of many watches are spread over up to half
    /// of it. Default: 60 s.
    pub bookmark_interval: Duration,
    /// How long Events are retained. Default: 1 h.
    pub event_ttl: Duration,
    /// The minimum response size in bytes for gzip compression, if the client accepts it. Default: 128 KiB.
    pub gzip_from_bytes: usize,
    /// The node address types for reaching a kubelet, in order of preference. Default: `InternalIP`,
    /// `Hostname`, `ExternalIP`.
    pub node_address_types: Vec<String>,
    /// Whether webhooks and aggregated API servers are called at an endpoint of their Service instead of its
    /// cluster IP. Needed on hosts without kube-proxy. Default: false.
    pub dial_endpoints: bool,
    /// In-process admission and conversion webhooks, keyed by the host that they replace:
    /// `NAME.NAMESPACE.svc`, or the host of a URL. Default: none.
    pub webhooks: Webhooks,
    /// Whether requests and responses may use CBOR, an alpha feature upstream (`CBORServingAndStorage`).
    /// Default: false.
    pub cbor: bool,
    /// Whether API Priority and Fairness decides which requests are served under overload, by `FlowSchema`s and
    /// `PriorityLevelConfiguration`s. The sum of the two limits on requests in flight is then the number of seats to
    /// share. Without it each is a limit of its own, and requests beyond it are rejected. Default: true.
    pub priority_and_fairness: bool,
    /// How often the store's history is compacted. At least one interval of it stays readable, and at most three.
    /// Servers that share a store, or `RootedStore`s of one, leave the work to one of them; they share its history too,
    /// so give them the same interval. Zero leaves compaction to the store. Default: 5 min.
    pub compaction_interval: Duration,
    /// The Kubernetes version that an empty store is served at, unless `Builder::level` sets one. An existing cluster
    /// keeps its own. Default: the newest.
    pub initial_level: Level,
    /// Whether startup fails if the encryption key of any stored object is missing. Otherwise reads of that resource
    /// fail. Default: true.
    pub require_decryptable: bool,
    /// The `--etcd-prefix` of an existing upstream cluster in the store; startup fails if there is none. Its data keeps
    /// upstream's keys and encodings, so a kube-apiserver can run alongside this server or replace it later. Default:
    /// none, and such a cluster is detected under `/registry`.
    pub stock_prefix: Option<String>,
    /// How the servers of one store maintain the endpoints of the `kubernetes` Service. Default:
    /// [`EndpointReconciler::Lease`].
    pub endpoint_reconciler: EndpointReconciler,
    /// Whether pods are admitted before their namespace's `default` ServiceAccount exists, even though there is a
    /// `service_account_key`. Default: false.
    pub optional_default_service_account: bool,
    /// The feature gates, which decide which alpha and beta fields are kept. Default: mostly as upstream; see
    /// [`FeatureGates`].
    pub feature_gates: FeatureGates,
    /// The clock for timestamps. Default: the system clock.
    pub clock: Clock,
    /// The random seed for generated names and UIDs. Default: random.
    pub seed: Option<u64>,
}

impl Default for Config {
    fn default() -> Self {
        let issuer = "https://kubernetes.default.svc.cluster.local".to_owned();
        Self {
            service_cidr: IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 12)),
            secondary_service_cidr: None,
            node_ports: 30000..=32767,
            advertise_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            advertise_port: 6443,
            audiences: vec![issuer.clone()],
            issuer,
            service_account_key: None,
            max_body_bytes: 3 * 1024 * 1024,
            memory_bytes: usize::try_from(memory_limit()).unwrap_or(usize::MAX),
            request_timeout: Duration::from_secs(60),
            min_watch_timeout: Duration::from_secs(1800),
            watch_ring_bytes: 8 * 1024 * 1024,
            pack_objects: true,
            watch_queue: 8192,
            watch_queue_bytes: 64 * 1024 * 1024,
            max_requests_inflight: 400,
            max_mutating_requests_inflight: 200,
            bookmark_interval: Duration::from_secs(60),
            event_ttl: Duration::from_secs(3600),
            gzip_from_bytes: 128 * 1024,
            node_address_types: ["InternalIP", "Hostname", "ExternalIP"].map(str::to_owned).into(),
            dial_endpoints: false,
            webhooks: Webhooks::default(),
            cbor: false,
            priority_and_fairness: true,
            compaction_interval: Duration::from_secs(300),
            initial_level: Level::LATEST,
            require_decryptable: true,
            stock_prefix: None,
            endpoint_reconciler: EndpointReconciler::default(),
            optional_default_service_account: false,
            feature_gates: FeatureGates::default(),
            clock: Clock::system(),
            seed: None,
        }
    }
}

impl Config {
    /// Checks that the settings are valid and consistent.
    ///
    /// # Errors
    /// Returns [`BuildError::InvalidConfig`] with the name of the invalid setting.
    pub fn validate(&self) -> Result<(), BuildError> {
        ensure(self.max_body_bytes > 0, "max_body_bytes must not be 0")?;
        ensure(self.memory_bytes > 0, "memory_bytes must not be 0")?;
        ensure(self.watch_queue > 0, "watch_queue must not be 0")?;
        ensure(self.watch_ring_bytes > 0, "watch_ring_bytes must not be 0")?;
        ensure(!self.bookmark_interval.is_zero(), "bookmark_interval must not be 0")?;
        ensure(!self.request_timeout.is_zero(), "request_timeout must not be 0")?;
        ensure(!self.min_watch_timeout.is_zero(), "min_watch_timeout must not be 0")?;
        ensure(!self.node_ports.is_empty(), "node_ports must not be empty")?;
        ensure(!self.issuer.is_empty(), "issuer must not be empty")?;

        let primary = self.service_cidr;
        ensure(primary.prefix_len() < primary.max_prefix_len(), "service_cidr is too small")?;
        if let Some(secondary) = self.secondary_service_cidr {
            let is_other_family = secondary.addr().is_ipv4() != primary.addr().is_ipv4();
            ensure(is_other_family, "the two address ranges of services must be of different IP families")?;
        }
        Ok(())
    }
}

fn ensure(is_valid: bool, message: &str) -> Result<(), BuildError> {
    if is_valid { Ok(()) } else { Err(BuildError::InvalidConfig(message.to_owned())) }
}
