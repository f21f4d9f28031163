//! Auto-approval of kubelet serving CSRs.

mod address_owners;
mod reason;
mod reserved;
#[cfg(test)]
mod tests;

use super::request::{KUBELET_SERVING, ParsedCsr};
use super::{CsrApproval, has_certificate, is_decided, plan_approval};
use crate::error::{Error, Result};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use address_owners::{AddressOwners, node_ips, parse_ip, sharing_an_address};
use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Csr;
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, Node, Service};
use kube::api::Api;
use reason::ManualApprovalReason;
use reserved::ManualApprovalSans;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use x509_parser::extensions::{GeneralName, SubjectAlternativeName};
use x509_parser::prelude::FromDer;

/// Auto-approves kubelet serving CSRs. Upstream has no such controller and leaves them to manual approval; add it with
/// [`ControllerManager::with_account`](crate::ControllerManager::with_account).
///
/// A node gets a certificate for its own name and for the `InternalIP`, `ExternalIP` and `Hostname` addresses of its
/// Node object that no older Node has. Names of type `Hostname`, `InternalDNS` and `ExternalDNS` count only if they
/// extend the node's name (`n1.example.internal` for `n1`), because a kubelet reports its own addresses. The
/// certificate is signed by the cluster CA, so it must not allow impersonation: a CSR that names the API server, a
/// Service, its load balancer or a [reserved](Self::reserving) name, or that comes from the API server's machine, needs
/// manual approval, as does any other that does not match.
///
/// # Example
/// ```
/// use kube_ctrl::{Config, ControllerManager, certificates::ServingApprover};
/// use tokio_util::sync::CancellationToken;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = std::sync::Arc::new(kube_store::MemoryStore::new());
/// # let server = kube_api::ApiServer::builder(store).build().await?;
/// # let client = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
/// let config = Config { controllers: Vec::new(), ..Config::default() };
/// let manager = ControllerManager::new(client, config)
///     .with(|informers| ServingApprover::new(informers).reserving(["api.example.com", "192.0.2.10"]));
///
/// let mut ready = manager.ready();
/// tokio::spawn(manager.run(CancellationToken::new()));
/// # tokio::time::timeout(std::time::Duration::from_secs(60), ready.wait_for(|ready| *ready)).await??;
/// assert!(ready.wait_for(|ready| *ready).await.is_ok());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct ServingApprover {
    informers: Arc<Informers>,
    requests: Informer<Csr>,
    nodes: Informer<Node>,
    services: Informer<Service>,
    reserved: ManualApprovalSans,
    /// A ConfigMap that lists additional DNS names and IPs that are never auto-approved.
    reserved_config_map: Option<Key>,
}

impl ServingApprover {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let requests = informers.get();
        let nodes = informers.get();
        let services = informers.get();
        address_owners::add_indexes(&nodes, &services);
        Self {
            informers: informers.clone(),
            requests,
            nodes,
            services,
            reserved: ManualApprovalSans::default(),
            reserved_config_map: None,
        }
    }

    /// Leaves CSRs for these DNS names, wildcards, IP addresses and CIDRs to manual approval. Pass every further name in the API
    /// server's certificate, such as a load balancer's or a virtual IP.
    #[must_use]
    pub fn reserving(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.reserved.0.extend(names.into_iter().map(Into::into));
        self
    }

    /// Also [leaves to manual approval](Self::reserving) the whitespace-separated names in all values of a
    /// ConfigMap, if that exists. The ConfigMap is read for each CSR, and nothing is approved while the read
    /// fails.
    #[must_use]
    pub fn reserving_from(self, namespace: &str, name: &str) -> Self {
        Self { reserved_config_map: Some(Key::new(namespace, name)), ..self }
    }

    async fn load_reserved_names(&self) -> Result<ManualApprovalSans> {
        let mut reserved = self.reserved.clone();
        if let Some(key) = &self.reserved_config_map {
            let maps = Api::<ConfigMap>::namespaced(self.informers.client(), &key.namespace);
            let data = maps.get_opt(&key.name).await?.and_then(|map| map.data).unwrap_or_default();
            reserved.0.extend(data.values().flat_map(|names| names.split_whitespace()).map(str::to_owned));
        }
        Ok(reserved)
    }

    /// Returns the API server's IPs: the cluster IPs and endpoints of the `kubernetes` Service.
    async fn api_server_ips(&self) -> Result<BTreeSet<IpAddr>> {
        let client = self.informers.client();
        let service = Api::<Service>::namespaced(client.clone(), "default").get_opt("kubernetes").await?;
        let endpoints = Api::<Endpoints>::namespaced(client, "default").get_opt("kubernetes").await?;

        let mut ips = service.and_then(|service| service.spec?.cluster_ips).unwrap_or_default();
        for subset in endpoints.and_then(|endpoints| endpoints.subsets).unwrap_or_default() {
            for address in subset.addresses.unwrap_or_default() {
                ips.push(address.ip);
            }
        }
        Ok(ips.iter().filter_map(|ip| parse_ip(ip)).collect())
    }
}

impl Reconcile for ServingApprover {
    type View = CsrApproval;

    fn name(&self) -> &'static str {
        "kubelet-serving-approver"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Csr>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<CsrApproval>> {
        let Some(request) = self.requests.get(key) else { return Ok(None) };
        if request.spec.signer_name != KUBELET_SERVING || has_certificate(&request) || is_decided(&request) {
            return Ok(None);
        }
        let Some(name) = requesting_node(&request) else { return Ok(None) };
        let Some(node) = self.nodes.get(&Key::cluster(name)) else {
            return Err(Error::Pending(format!("node {name} is not in the informer cache yet")));
        };

        let api_server_ips = self.api_server_ips().await?;
        let reserved = self.load_reserved_names().await?;
        let nodes = sharing_an_address(&self.nodes, &node);
        let services = sharing_an_address(&self.services, &node);
        let owners = AddressOwners { nodes: &nodes, services: &services };
        if let Some(reason) = manual_approval_reason(&request, &node, owners, &api_server_ips, &reserved) {
            // Retry the CSR, because the node may report its addresses later.
            return Err(Error::Pending(format!("CSR {key} needs manual approval: {reason}")));
        }

        let message = "Auto approving kubelet serving certificate for the node's own name and addresses.";
        Ok(Some(CsrApproval { request, message }))
    }

    fn plan(&self, approval: &CsrApproval, now: Timestamp) -> Plan {
        plan_approval(approval, now)
    }
}

/// Returns the name of the node that created a CSR, or `None` if the requester is not a node.
fn requesting_node(request: &Csr) -> Option<&str> {
    if !request.spec.groups.iter().flatten().any(|group| group == "system:nodes") {
        return None;
    }
    request.spec.username.as_deref()?.strip_prefix("system:node:").filter(|name| !name.is_empty())
}

/// Returns why a CSR needs manual approval, or `None` if it requests only names and addresses that belong
/// to the node alone.
fn manual_approval_reason(
    request: &Csr,
    node: &Node,
    owners: AddressOwners<'_>,
    api_server_ips: &BTreeSet<IpAddr>,
    reserved: &ManualApprovalSans,
) -> Option<ManualApprovalReason> {
    let usages = request.spec.usages.as_deref().unwrap_or_default();
    let requested = match ParsedCsr::parse(&request.spec.request.0) {
        Ok(requested) => requested,
        Err(error) => return Some(ManualApprovalReason::UnparsableRequest(error)),
    };
    if let Err(error) = requested.validate(KUBELET_SERVING, usages) {
        return Some(ManualApprovalReason::Invalid(error));
    }
    if request.spec.username.as_deref() != Some(&requested.common_name) {
        return Some(ManualApprovalReason::NotRequester { common_name: requested.common_name });
    }
    if let Some(ip) = node_ips(node).find(|ip| api_server_ips.contains(ip)) {
        return Some(ManualApprovalReason::ApiServerMachine { ip });
    }

    let san_extension = requested.san_extension.as_deref().unwrap_or_default();
    let names = match SubjectAlternativeName::from_der(san_extension) {
        Ok((_, names)) => names,
        Err(error) => return Some(ManualApprovalReason::UnparsableNames(error)),
    };
    names.general_names.iter().find_map(|name| name_error(name, node, owners, reserved))
}

/// Returns why the node may not have a subject alternative name, if it may not.
fn name_error(
    name: &GeneralName<'_>,
    node: &Node,
    owners: AddressOwners<'_>,
    reserved: &ManualApprovalSans,
) -> Option<ManualApprovalReason> {
    match name {
        GeneralName::DNSName(name) => {
            if reserved.has_name(name) {
                return Some(ManualApprovalReason::Reserved { requested: (*name).to_owned() });
            }
            owners.dns_name_error(name, node)
        }
        GeneralName::IPAddress(bytes) => {
            let Some(ip) = ip_from_bytes(bytes) else { return Some(ManualApprovalReason::UnparsableIp) };
            if reserved.has_ip(ip) {
                return Some(ManualApprovalReason::Reserved { requested: ip.to_string() });
            }
            owners.ip_error(ip, node)
        }
        other => Some(ManualApprovalReason::NotOwnName { requested: other.to_string() }),
    }
}

fn ip_from_bytes(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Some(IpAddr::from(v4));
    }
    let v6 = <[u8; 16]>::try_from(bytes).ok()?;
    Some(IpAddr::from(v6).to_canonical())
}
