//! The userspace dataplane: opens and closes listeners to match a ruleset.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::balancer::RoundRobinBalancer;
use super::{UserspaceConfig, tcp, udp};
use crate::limits::open_file_limit;
use crate::{
    Dataplane, Destination, Error, Family, FrontendKey, Protocol, Result, Ruleset, SyncStats, Version,
};

/// Leaves most of the ephemeral ports to other namespaces and to outgoing connections.
const MAX_NAMESPACE_ENTRIES: usize = 32_768;

/// A dataplane that proxies Services through listeners on the loopback interface. Dropping it closes the listeners.
///
/// SCTP and `loadBalancerSourceRanges` are not supported: such frontends accept no traffic.
#[derive(Debug)]
pub struct Userspace {
    config: UserspaceConfig,
    connection_permits: Arc<Semaphore>,
    state: tokio::sync::Mutex<Option<Version>>,
    listeners: Mutex<BTreeMap<FrontendKey, FrontendListener>>,
}

#[derive(Debug)]
struct FrontendListener {
    service: Arc<str>,
    address: SocketAddr,
    balancer: Arc<Mutex<RoundRobinBalancer>>,
    _shutdown: DropGuard,
}

impl Userspace {
    /// Creates a dataplane without listeners. Applying rules requires a tokio runtime.
    #[must_use]
    pub fn new(config: UserspaceConfig) -> Self {
        Self {
            connection_permits: Arc::new(Semaphore::new(config.connections.clamp(1, Semaphore::MAX_PERMITS))),
            config,
            state: tokio::sync::Mutex::new(None),
            listeners: Mutex::default(),
        }
    }

    /// Returns the listener address for a port of the Service `namespace/name`, preferring the listener for
    /// its cluster IP.
    #[must_use]
    pub fn address_of(&self, service: &str, port: u16) -> Option<SocketAddr> {
        let listeners = self.listeners.lock();
        for (key, listener) in listeners.iter() {
            if key.port == port
                && let Some((name, _port_name)) = listener.service.rsplit_once(':')
                && name == service
            {
                return Some(listener.address);
            }
        }
        None
    }

    /// Returns the listener address of a frontend.
    #[must_use]
    pub fn address(&self, key: &FrontendKey) -> Option<SocketAddr> {
        self.listeners.lock().get(key).map(|listener| listener.address)
    }

    async fn sync_frontend(
        &self,
        key: FrontendKey,
        ruleset: &Ruleset,
        applied: &mut SyncStats,
    ) -> Result<()> {
        let Some(frontend) = ruleset.frontend(&key) else {
            if self.listeners.lock().remove(&key).is_some() {
                applied.removed += 1;
            }
            return Ok(());
        };

        // An existing listener stays open, so that its address does not change.
        if let Some(listener) = self.listeners.lock().get_mut(&key) {
            listener.service = frontend.service.clone();
            let has_changed = listener.balancer.lock().update(frontend.clone());
            if has_changed {
                applied.added += 1;
            }
            return Ok(());
        }

        let balancer = Arc::new(Mutex::new(RoundRobinBalancer::new(frontend.clone())));
        let shutdown = CancellationToken::new();
        let address = match key.protocol {
            Protocol::Tcp => {
                let listener = bind(&key, TcpListener::bind).await?;
                let address = listener.local_addr();
                let serve = tcp::serve(
                    listener,
                    balancer.clone(),
                    self.connection_permits.clone(),
                    self.config.clone(),
                    shutdown.clone(),
                );
                tokio::spawn(serve);
                address
            }
            Protocol::Udp => {
                let socket = bind(&key, UdpSocket::bind).await?;
                let address = socket.local_addr();
                tokio::spawn(udp::serve(socket, balancer.clone(), self.config.clone(), shutdown.clone()));
                address
            }
            Protocol::Sctp => return Ok(()),
        };
        let address = address.map_err(Error::io("get the local address of a listener"))?;
        let listener = FrontendListener {
            service: frontend.service.clone(),
            address,
            balancer,
            _shutdown: shutdown.drop_guard(),
        };
        self.listeners.lock().insert(key, listener);
        applied.added += 1;
        Ok(())
    }
}

/// Binds the frontend's own address and port if that is possible without privileges, and otherwise an
/// ephemeral loopback port.
async fn bind<T, F: Future<Output = std::io::Result<T>>>(
    key: &FrontendKey,
    open: impl Fn(SocketAddr) -> F,
) -> Result<T> {
    let loopback: IpAddr = match key.destination.family() {
        Family::V4 => Ipv4Addr::LOCALHOST.into(),
        Family::V6 => Ipv6Addr::LOCALHOST.into(),
    };
    let preferred = match key.destination {
        Destination::NodePort(_) => Some(loopback),
        Destination::Address(address) => Some(address).filter(IpAddr::is_loopback),
    };
    if let Some(address) = preferred {
        match open((address, key.port).into()).await {
            Ok(bound) => return Ok(bound),
            Err(error) => {
                tracing::debug!(%address, port = key.port, %error, "failed to bind port, using an ephemeral one")
            }
        }
    }
    open((loopback, 0).into()).await.map_err(Error::io("listen on the loopback interface"))
}

#[async_trait]
impl Dataplane for Userspace {
    /// Applies the ruleset one listener at a time, so the update is not atomic across Services.
    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats> {
        let mut state = self.state.lock().await;
        let mut applied = SyncStats { rebuilt: state.is_none(), ..SyncStats::default() };
        // The version is taken, so that a sync that fails or is cancelled is followed by a full one.
        let keys = match ruleset.changed_frontends(state.take()) {
            Some(keys) => keys,
            None => {
                let mut keys: Vec<_> = self.listeners.lock().keys().copied().collect();
                keys.extend(ruleset.frontends().map(|(key, _)| *key));
                keys.sort_unstable();
                keys.dedup();
                keys
            }
        };

        let mut unsupported = BTreeMap::new();
        for key in keys {
            self.sync_frontend(key, ruleset, &mut applied).await?;
            if let Some(feature) = missing_feature(ruleset, &key) {
                unsupported.insert(key, feature);
            }
        }
        *state = Some(ruleset.version());
        if unsupported.is_empty() { Ok(applied) } else { Err(Error::UnsupportedFrontends(unsupported)) }
    }

    /// A frontend counts for four entries and takes a socket, so one namespace gets at most a quarter of the descriptors.
    fn max_namespace_entries(&self) -> usize {
        open_file_limit().min(MAX_NAMESPACE_ENTRIES)
    }

    async fn cleanup(&self) -> Result<()> {
        *self.state.lock().await = None;
        self.listeners.lock().clear();
        Ok(())
    }
}

fn missing_feature(ruleset: &Ruleset, key: &FrontendKey) -> Option<&'static str> {
    if key.protocol == Protocol::Sctp && ruleset.frontend(key).is_some() {
        return Some("SCTP");
    }
    if ruleset.source_range_filter(key).is_some() {
        return Some("loadBalancerSourceRanges");
    }
    None
}
