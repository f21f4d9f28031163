//! Follows a pod's search list for it, so that its first question is its last.

use std::net::IpAddr;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use k8s_openapi::api::core::v1::Pod;

use super::forward::Forwarder;
use super::{Answer, Records};

/// How far a pod's DNS search path is resolved server-side, like CoreDNS's `autopath`.
///
/// A pod in `shop` that resolves `db.other` first queries `db.other.shop.svc.cluster.local`. The response is a CNAME to
/// the name at which its search would end, with that name's addresses. Names below a Service in the pod's own namespace
/// are always taken literally.
#[doc(alias = "autopath")]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shortcuts {
    /// Disabled.
    None,
    /// Resolves to cluster names only.
    #[default]
    Cluster,
    /// Also resolves to external names. A pod that means `db-0.app.shop.svc.cluster.local` while there is no Service
    /// `app` then gets the public `db-0.app`: the two queries are indistinguishable.
    All,
}

/// Where a search leads.
pub(super) enum Search {
    Inside(Name),
    /// What the pod wanted, which is nothing of the cluster.
    Outside(Name),
}

/// The namespace and the addresses of a pod that has the usual search list, and these addresses to itself.
pub(super) fn searcher(pod: &Pod) -> Option<(String, Vec<IpAddr>)> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
    let is_usual = spec.dns_policy.as_deref().is_none_or(|policy| policy.starts_with("ClusterFirst"))
        && spec.dns_config.as_ref().is_none_or(|config| config.searches.is_none())
        && spec.host_network != Some(true)
        && !matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    let ips = status.pod_ips.iter().flatten().filter_map(|ip| ip.ip.parse().ok());
    Some((pod.metadata.namespace.clone().filter(|_| is_usual)?, ips.collect()))
}

/// Goes on from a name that does not exist; none where the pod has to do that itself.
pub(super) fn inside(records: &Records, namespace: &str, asked: &Name) -> Option<Search> {
    let services = records.domain.prepend_label("svc").ok()?;
    let first = services.prepend_label(namespace).ok().filter(|first| first.zone_of(asked))?;
    let labels: Vec<_> = asked.iter().take(asked.iter().len() - first.iter().len()).collect();
    // One label is a Service that is missing, and what is below a Service is one of its endpoints.
    let [_, .., last] = labels[..] else { return None };
    if records.has_service(namespace, &String::from_utf8_lossy(last).to_lowercase()) {
        return None;
    }
    let wanted = Name::from_labels(labels).ok()?;
    for domain in [&services, &records.domain, &Name::root()] {
        let name = wanted.clone().append_domain(domain).ok()?;
        match records.lookup(&name, RecordType::ANY) {
            Answer::NoName => {}
            Answer::Foreign => return Some(Search::Outside(wanted)),
            // Resolvers differ in what they do at a name without addresses, and an alias may lead to one.
            Answer::Records { answers, .. } if answers.iter().any(|one| one.record_type().is_ip_addr()) => {
                return Some(Search::Inside(name));
            }
            _ => return None,
        }
    }
    None
}

/// The first name that exists for others, and their answer, if it has addresses of either family.
pub(super) async fn outside(others: &Forwarder, wanted: &Name, kind: RecordType) -> Option<(Name, Message)> {
    let has_address = |found: &Message| found.answers.iter().any(|one| one.record_type().is_ip_addr());
    let other = if kind == RecordType::A { RecordType::AAAA } else { RecordType::A };
    for domain in &others.search {
        let name = wanted.clone().append_domain(domain).ok()?;
        let found = others.ask(&Query::query(name.clone(), kind), false).await.ok()?;
        if found.metadata.response_code != ResponseCode::NXDomain {
            let ends = has_address(&found)
                || has_address(&others.ask(&Query::query(name.clone(), other), false).await.ok()?);
            return ends.then_some((name, found));
        }
    }
    None
}
