//! Resolves a pod's DNS search path server-side (autopath), so that the pod needs only one query.

use std::net::IpAddr;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use k8s_openapi::api::core::v1::Pod;

use super::forward::{DnsForwarder, UpstreamQuery};
use super::{Answer, Records};

/// The result of walking a pod's search path through the cluster's domains.
pub(super) enum SearchPathResult {
    Cluster(Name),
    /// The name the pod looked up, without the search suffix. It is not a cluster name.
    External(Name),
}

/// Returns a pod's namespace and IPs, if it uses the default search path and owns those IPs (not on the host
/// network, not terminated).
pub(super) fn autopath_client(pod: &Pod) -> Option<(String, Vec<IpAddr>)> {
    let spec = pod.spec.as_ref()?;
    let status = pod.status.as_ref()?;
    let is_eligible = spec.dns_policy.as_deref().is_none_or(|policy| policy.starts_with("ClusterFirst"))
        && spec.dns_config.as_ref().is_none_or(|config| config.searches.is_none())
        && spec.host_network != Some(true)
        && !matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    if !is_eligible {
        return None;
    }

    let ips = status.pod_ips.iter().flatten().filter_map(|ip| ip.ip.parse().ok());
    Some((pod.metadata.namespace.clone()?, ips.collect()))
}

/// Continues the search path from a name that does not exist. Returns `None` if the pod has to continue the
/// search itself.
pub(super) fn search_cluster(records: &Records, namespace: &str, queried: &Name) -> Option<SearchPathResult> {
    let services = records.domain.prepend_label("svc").ok()?;
    let first_suffix = services.prepend_label(namespace).ok()?;
    if !first_suffix.zone_of(queried) {
        return None;
    }
    let labels: Vec<_> = queried.iter().take(queried.iter().len() - first_suffix.iter().len()).collect();

    // Do not continue the search path for a single label, which names a missing Service, or for a name below
    // an existing Service, which names one of its endpoints.
    let [_, .., last] = labels[..] else { return None };
    if records.has_service(namespace, &String::from_utf8_lossy(last).to_lowercase()) {
        return None;
    }

    let relative_name = Name::from_labels(labels).ok()?;
    for domain in [&services, &records.domain, &Name::root()] {
        let name = relative_name.clone().append_domain(domain).ok()?;
        match records.lookup(&name, RecordType::ANY) {
            Answer::NoName => {}
            Answer::Foreign => return Some(SearchPathResult::External(relative_name)),
            // End the search path only at a name with A or AAAA records: resolvers differ in how they treat a
            // name without any, and a CNAME may lead to such a name.
            Answer::Records { answers, .. } if has_address(&answers) => {
                return Some(SearchPathResult::Cluster(name));
            }
            _ => return None,
        }
    }
    None
}

/// Tries the host's search domains upstream. Returns the first name that exists and its response, if that
/// name has an A or AAAA record.
pub(super) async fn search_upstream(
    forwarder: &DnsForwarder,
    client: IpAddr,
    relative_name: &Name,
    kind: RecordType,
) -> Option<(Name, Message)> {
    let other_family = if kind == RecordType::A { RecordType::AAAA } else { RecordType::A };
    for domain in &forwarder.search_domains {
        // The custom rules could give this name another answer, so the pod has to ask for it itself.
        let name = relative_name.clone().append_domain(domain).ok()?;
        if forwarder.is_customized(&name, kind) {
            return None;
        }

        let found = forwarder.resolve(&upstream_query(client, &name, kind)).await.ok()?;
        if found.metadata.response_code == ResponseCode::NXDomain {
            continue;
        }
        if has_address(&found.answers) {
            return Some((name, found));
        }

        // A resolver that asks for both families also ends its search at a name that has only the other one.
        let other = forwarder.resolve(&upstream_query(client, &name, other_family)).await.ok()?;
        return if has_address(&other.answers) { Some((name, found)) } else { None };
    }
    None
}

fn upstream_query(client: IpAddr, name: &Name, kind: RecordType) -> UpstreamQuery {
    UpstreamQuery { client, query: Query::query(name.clone(), kind), dnssec_ok: false, rule: None }
}

pub(super) fn has_address(answers: &[Record]) -> bool {
    answers.iter().any(|record| record.record_type().is_ip_addr())
}
