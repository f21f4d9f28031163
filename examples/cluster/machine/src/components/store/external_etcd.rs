//! Connects to an external etcd.

use std::net::IpAddr;
use std::sync::Arc;

use http::Uri;
use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kube_apiserver::install_egress_selector;
use kube_cluster_programs::etcd::EtcdConnector;
use kube_node::internal::network::host::HostNetwork;
use kube_store::Store;

use crate::config::store_spec::StoreSpec;
use crate::state::membership::ControlPlaneMembership;

pub(crate) async fn open(spec: &StoreSpec, urls: &[String]) -> Result<Arc<dyn Store>, Failure> {
    let dialer = install_egress_selector(spec.egress_selector_file.as_deref())?;
    let etcd = EtcdConnector::new(spec.etcd.clone(), dialer);
    if ControlPlaneMembership::read(&spec.data_dir)?.is_none() {
        return etcd.open(urls).await;
    }

    // After a power failure, the machines of the other etcd members may come back at any time.
    let host = HostNetwork::read()?;
    etcd.open_with_quorum(&local_first(urls, |address| host.has(address))).await
}

/// Prefers a member on this machine. If all API servers used one member, its loss would stall them all.
fn local_first(urls: &[String], is_local: impl Fn(IpAddr) -> bool) -> Vec<String> {
    let mut urls = urls.to_vec();
    urls.sort_by_key(|url| !host_address(url).is_some_and(&is_local));
    urls
}

/// Returns the host of a URL, if it is an IP address.
fn host_address(url: &str) -> Option<IpAddr> {
    let uri: Uri = url.parse().ok()?;
    uri.host()?.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_etcd_prefers_local_member() {
        let urls = ["https://etcd:2379", "https://192.0.2.1:2379", "https://[2001:db8::1]:2379"];
        let sorted = local_first(&urls.map(String::from), |address| address.is_ipv6());
        assert_eq!(sorted, [urls[2], urls[0], urls[1]]);
    }
}
