//! Who may serve as a node.

mod holders;
mod reserved;
#[cfg(test)]
mod tests;

use super::request::{KUBELET_SERVING, Request};
use super::{Answer, answer, conditions, has_certificate, is};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::{Error, Result};
use holders::{Holders, ips, read};
use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Csr;
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, Node, Service};
use kube::api::Api;
use reserved::Reserved;
use serde_json::json;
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
/// Service, its load balancer or a [reserved](Self::reserving) name, or that comes from the API server's machine, needs manual approval, as does any other
/// that does not match.
#[derive(Debug)]
pub struct ServingApprover {
    informers: Arc<Informers>,
    requests: Informer<Csr>,
    nodes: Informer<Node>,
    services: Informer<Service>,
    reserved: Reserved,
    /// A ConfigMap with further reserved names.
    reserved_in: Option<Key>,
}

impl ServingApprover {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let (requests, nodes, services) = (informers.get(), informers.get(), informers.get());
        Self {
            informers: informers.clone(),
            requests,
            nodes,
            services,
            reserved: Reserved::default(),
            reserved_in: None,
        }
    }

    /// Leaves CSRs for these DNS names, wildcards, IP addresses and CIDRs to manual approval. Pass every further name in the API
    /// server's certificate, such as a load balancer's or a virtual IP.
    #[must_use]
    pub fn reserving(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.reserved.0.extend(names.into_iter().map(Into::into));
        self
    }

    /// Also [reserves](Self::reserving) the whitespace-separated names in all values of a ConfigMap, if that exists. It is read for
    /// each CSR, and nothing is approved while the read fails.
    #[must_use]
    pub fn reserving_from(self, namespace: &str, name: &str) -> Self {
        Self { reserved_in: Some(Key::new(namespace, name)), ..self }
    }

    async fn reserved(&self) -> Result<Reserved> {
        let mut reserved = self.reserved.clone();
        if let Some(key) = &self.reserved_in {
            let maps = Api::<ConfigMap>::namespaced(self.informers.client(), &key.namespace);
            let data = maps.get_opt(&key.name).await?.and_then(|map| map.data).unwrap_or_default();
            reserved.0.extend(data.values().flat_map(|names| names.split_whitespace()).map(str::to_owned));
        }
        Ok(reserved)
    }

    /// The addresses at which clients look for the API server.
    async fn servers(&self) -> Result<BTreeSet<IpAddr>> {
        let client = self.informers.client();
        let service = Api::<Service>::namespaced(client.clone(), "default").get_opt("kubernetes").await?;
        let endpoints = Api::<Endpoints>::namespaced(client, "default").get_opt("kubernetes").await?;
        let of_service = service.and_then(|service| service.spec?.cluster_ips).unwrap_or_default();
        let subsets = endpoints.and_then(|endpoints| endpoints.subsets).unwrap_or_default();
        let addresses = subsets.into_iter().flat_map(|subset| subset.addresses.unwrap_or_default());
        Ok(of_service
            .into_iter()
            .chain(addresses.map(|address| address.ip))
            .filter_map(|ip| read(&ip))
            .collect())
    }
}

impl Reconcile for ServingApprover {
    type View = Answer;

    fn name(&self) -> &'static str {
        "kubelet-serving-approver"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Csr>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<Answer>> {
        let undecided = |request: &Arc<Csr>| {
            let is_decided = ["Approved", "Denied", "Failed"].iter().any(|type_| is(request, type_));
            request.spec.signer_name == KUBELET_SERVING && !has_certificate(request) && !is_decided
        };
        let Some(request) = self.requests.get(key).filter(undecided) else { return Ok(None) };
        let Some(name) = requester(&request) else { return Ok(None) };
        let node = self.nodes.get(&Key::cluster(name));
        let node =
            node.ok_or_else(|| Error::Pending(format!("node {name} is not in the informer cache yet")))?;
        let (servers, reserved) = (self.servers().await?, self.reserved().await?);
        let (nodes, services) = (self.nodes.list(), self.services.list());
        // Its addresses may be known later.
        refusal(&request, &node, Holders { nodes: &nodes, services: &services }, &servers, &reserved)
            .map_or(Ok(()), |why| Err(Error::Pending(format!("CSR {key} needs manual approval: {why}"))))?;
        Ok(Some(Answer { request, subresource: "approval", status: json!(null) }))
    }

    fn plan(&self, view: &Answer, now: Timestamp) -> Plan {
        let message = "Auto approving kubelet serving certificate for the node's own name and addresses.";
        let status = conditions(&view.request, "Approved", "AutoApproved", message, now);
        answer(&Answer { request: view.request.clone(), subresource: view.subresource, status })
    }
}

/// The node that has made a request.
fn requester(request: &Csr) -> Option<&str> {
    let is_node = request.spec.groups.iter().flatten().any(|group| group == "system:nodes");
    request.spec.username.as_deref()?.strip_prefix("system:node:").filter(|name| is_node && !name.is_empty())
}

/// Why this is not the node's own name and addresses, and nobody else's.
fn refusal(
    request: &Csr,
    node: &Node,
    holders: Holders<'_>,
    servers: &BTreeSet<IpAddr>,
    reserved: &Reserved,
) -> Option<String> {
    let usages = request.spec.usages.as_deref().unwrap_or_default();
    let Some(asked) = Request::read(&request.spec.request.0) else {
        return Some("the CSR cannot be parsed".into());
    };
    if let Err(why) = asked.check(KUBELET_SERVING, usages) {
        return Some(why);
    }
    if request.spec.username.as_deref() != Some(&asked.common_name) {
        return Some(format!("common name {:?} is not the requester", asked.common_name));
    }
    if let Some(server) = ips(node).find(|ip| servers.contains(ip)) {
        return Some(format!("the API server is at {server}"));
    }
    let other_names = asked.other_names.as_deref().unwrap_or_default();
    let Ok((_, names)) = SubjectAlternativeName::from_der(other_names) else {
        return Some("the subject alternative names cannot be parsed".into());
    };
    names.general_names.iter().find_map(|asked| match asked {
        GeneralName::DNSName(name) if reserved.has_name(name) => Some(format!("{name} is reserved")),
        GeneralName::IPAddress(bytes) if let Some(ip) = ip(bytes).filter(|ip| reserved.has_ip(*ip)) => {
            Some(format!("{ip} is reserved"))
        }
        GeneralName::DNSName(asked) => holders.doubt_name(asked, node),
        GeneralName::IPAddress(bytes) => ip(bytes)
            .map_or(Some("an IP address SAN cannot be parsed".into()), |ip| holders.doubt_ip(ip, node)),
        other => Some(format!("{other} is not the node's own name")),
    })
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    ip.map(|ip| ip.to_canonical()).ok()
}
