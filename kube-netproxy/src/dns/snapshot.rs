//! Snapshots of a DNS server's state, from which another process answers while the server is down.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

use super::config_map::ConfigMapData;
use super::entry::ServiceDnsEntry;
use super::resolver::DnsResolver;
use super::{Config, listen};
use crate::{Error, Result};

/// Snapshots are at least this far apart, and once more for each `BYTES_PER_INTERVAL` of their size, so that
/// encoding them takes a small share of the time in a cluster of any size.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
const BYTES_PER_INTERVAL: usize = 64 * 1024;

/// The state that a server needs to answer queries. The format is private to one build of this crate.
#[derive(Serialize, Deserialize)]
struct Snapshot<Entries> {
    cluster_domain: String,
    ttl: u32,
    clients: Vec<IpNet>,
    upstreams: Vec<SocketAddr>,
    stub_domains: BTreeMap<String, Vec<SocketAddr>>,
    custom: ConfigMapData,
    entries: Entries,
}

pub(super) fn encode(resolver: &DnsResolver) -> Vec<u8> {
    let forwarder = resolver.forwarder.read().clone();
    let Config { cluster_domain, ttl, upstreams, stub_domains, .. } = forwarder.config.clone();
    let clients = resolver.clients.networks();
    let custom = forwarder.custom_data.clone();
    let records = resolver.records.read();
    let snapshot =
        Snapshot { cluster_domain, ttl, clients, upstreams, stub_domains, custom, entries: &records.entries };
    // This cannot fail, since every map has strings as keys.
    serde_json::to_vec(&snapshot).unwrap_or_default()
}

/// Publishes a snapshot at once, and after every change. Never returns.
pub(super) async fn publish(resolver: &DnsResolver, snapshots: &watch::Sender<Vec<u8>>) {
    let mut extra_clients = resolver.clients.extra.clone();
    loop {
        let snapshot = encode(resolver);
        let intervals = u32::try_from(1 + snapshot.len() / BYTES_PER_INTERVAL).unwrap_or(u32::MAX);
        snapshots.send_replace(snapshot);

        tokio::time::sleep(MIN_INTERVAL * intervals).await;
        tokio::select! {
            () = resolver.changed.notified() => {}
            Some(Ok(())) = OptionFuture::from(extra_clients.as_mut().map(watch::Receiver::changed)) => {}
        }
    }
}

/// Returns a future that serves DNS from a snapshot of `with_snapshots` until
/// it is dropped. Pods walk their search path themselves meanwhile.
///
/// # Errors
/// Returns [`Error::Malformed`] if the snapshot is not from this build.
pub fn serve_snapshot(snapshot: &[u8], udp: UdpSocket, tcp: TcpListener) -> Result<BoxFuture<'static, ()>> {
    let snapshot: Snapshot<HashMap<String, ServiceDnsEntry>> =
        serde_json::from_slice(snapshot).map_err(|_| Error::Malformed { what: "DNS snapshot" })?;
    let Snapshot { cluster_domain, ttl, clients, upstreams, stub_domains, custom, entries } = snapshot;
    let config = Config { cluster_domain, ttl, clients, upstreams, stub_domains, ..Config::default() };

    let mut resolver = DnsResolver::new(&config, custom, fastrand::Rng::new())?;
    for (name, entry) in entries {
        resolver.records.get_mut().set_entry(&name, Some(entry));
    }
    *resolver.synced.get_mut() = true;
    Ok(Box::pin(async move { listen::serve(udp, tcp, Arc::new(resolver), &config).await }))
}
