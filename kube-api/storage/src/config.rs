//! Settings.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};
use kube_api_clock::Clock;
use kube_api_kinds::lookup::Webhook;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::FeatureGates;

/// Webhooks by host.
#[derive(Debug, Clone, Default)]
pub struct Webhooks(BTreeMap<String, Arc<dyn Webhook>>);

// `Config` was released as unwind safe, and a shared handler has no state that a panic of the caller leaves half-changed.
impl std::panic::UnwindSafe for Webhooks {}
impl std::panic::RefUnwindSafe for Webhooks {}

impl Webhooks {
    /// Lets `webhook` answer for `host`.
    pub fn insert(&mut self, host: impl Into<String>, webhook: Arc<dyn Webhook>) {
        self.0.insert(host.into(), webhook);
    }

    /// The webhook that answers for `host`.
    pub fn get(&self, host: &str) -> Option<Arc<dyn Webhook>> {
        self.0.get(host).cloned()
    }
}

/// Settings of an `ApiServer`.
#[derive(Debug, Clone)]
pub struct Config {
    /// Addresses of services; the first one is the `kubernetes` service's. Default: 10.96.0.0/12.
    pub service_cidr: IpNet,
    /// Addresses of the other family, for services that want both (dual stack) or that one. Default: none.
    pub secondary_service_cidr: Option<IpNet>,
    /// Ports of NodePort and LoadBalancer services. Default: 30000-32767.
    pub node_ports: RangeInclusive<u16>,
    /// Where pods reach this server: what the `kubernetes` service leads to, unless it is a loopback address.
    /// Default: 127.0.0.1.
    pub advertise_address: IpAddr,
    /// The port there. Default: 6443.
    pub advertise_port: u16,
    /// Issuer of service account tokens. Default: `https://kubernetes.default.svc.cluster.local`.
    pub issuer: String,
    /// Audiences of service account tokens that this server accepts. Default: the issuer.
    pub audiences: Vec<String>,
    /// PKCS#8 PEM of the P-256 key that signs service account tokens; without one they are neither issued nor accepted.
    /// Default: none.
    pub service_account_key: Option<String>,
    /// Largest body in bytes. Default: 3 MiB.
    pub max_body_bytes: usize,
    /// The longest a request that is no watch and no stream may take. Default: 60 s.
    pub request_timeout: Duration,
    /// Watches without `timeoutSeconds` end after a random time between this and twice this. Default: 30 min.
    pub min_watch_timeout: Duration,
    /// Bytes of recent changes kept per kind, so that watches can start in the past; all but the last 100 go after five to ten
    /// minutes. Of events, and with `pack_objects`, a sixteenth is kept and the rest read from the store's history. A kind whose objects
    /// take more than this keeps a sixteenth of their size, at least. Default: 8 MiB.
    pub watch_ring_bytes: usize,
    /// Whether the watch cache compresses objects that have not changed lately. One that is like others then takes a third or less, and
    /// about a microsecond longer to read. A store in the same process
    /// shares its bytes with the cache, so there this only saves memory together with [`kube_store::Config::pack`]. Default: no.
    pub pack_objects: bool,
    /// Changes that may wait for one watcher before it is cut. Default: 8192.
    pub watch_queue: usize,
    /// How many bytes they may have together; more and the watcher is cut, too. Default: 64 MiB.
    pub watch_queue_bytes: usize,
    /// Maximum number of read-only requests in flight; 0 for no limit. Watches, logs and streaming sessions do not
    /// count, and neither in-process callers nor the group `system:masters` are ever rejected. Default: 400.
    pub max_requests_inflight: usize,
    /// Maximum number of mutating requests in flight, with the same exemptions as for read-only requests; 0 for no
    /// limit. Default: 200.
    pub max_mutating_requests_inflight: usize,
    /// How often watchers that allow it get a bookmark. Default: 60 s.
    pub bookmark_interval: Duration,
    /// How long events are kept. Default: 1 h.
    pub event_ttl: Duration,
    /// Bodies from this size on are compressed for clients that accept it, in bytes. Default: 128 KiB.
    pub gzip_from_bytes: usize,
    /// Which of a node's addresses leads to its kubelet, the first that it has. Default: `InternalIP`, `Hostname`, `ExternalIP`.
    pub node_address_types: Vec<String>,
    /// Whether webhooks and aggregated servers are dialled at an endpoint of their Service instead of its address, for a machine without a
    /// proxy for Services. Default: no.
    pub dial_endpoints: bool,
    /// Admission and conversion webhooks in this process, by the host that they stand for: `NAME.NAMESPACE.svc`, or that of a URL. Default: none.
    pub webhooks: Webhooks,
    /// Whether objects can be had and sent as CBOR, too, which is an alpha feature of Kubernetes (`CBORServingAndStorage`). Default: no.
    pub cbor: bool,
    /// Which fields that are not stable are kept. Default: about as upstream, see [`FeatureGates`].
    pub feature_gates: FeatureGates,
    /// The clock that timestamps come from. Default: the system's.
    pub clock: Clock,
    /// Seed of generated names; uids too. Default: random.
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
            request_timeout: Duration::from_secs(60),
            min_watch_timeout: Duration::from_secs(1800),
            watch_ring_bytes: 8 * 1024 * 1024,
            pack_objects: false,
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
            feature_gates: FeatureGates::default(),
            clock: Clock::system(),
            seed: None,
        }
    }
}

impl Config {
    /// Whether the settings make sense together.
    ///
    /// # Errors
    /// [`Error::BadRequest`] names the setting that does not.
    pub fn validate(&self) -> Result<()> {
        let checks = [
            (self.max_body_bytes > 0, "max_body_bytes must not be 0"),
            (self.watch_queue > 0, "watch_queue must not be 0"),
            (self.watch_ring_bytes > 0, "watch_ring_bytes must not be 0"),
            (!self.bookmark_interval.is_zero(), "bookmark_interval must not be 0"),
            (!self.request_timeout.is_zero(), "request_timeout must not be 0"),
            (!self.min_watch_timeout.is_zero(), "min_watch_timeout must not be 0"),
            (!self.node_ports.is_empty(), "node_ports must not be empty"),
            (!self.issuer.is_empty(), "issuer must not be empty"),
            (
                self.service_cidr.prefix_len() < self.service_cidr.max_prefix_len(),
                "service_cidr is too small",
            ),
            (
                self.secondary_service_cidr
                    .is_none_or(|other| other.addr().is_ipv4() != self.service_cidr.addr().is_ipv4()),
                "the two address ranges of services must be of different IP families",
            ),
        ];
        let failed = checks.iter().find(|(holds, _)| !holds);
        failed.map_or(Ok(()), |(_, text)| Err(Error::bad_request(text)))
    }
}
