//! Checks whether one pod can reach another, and which NetworkPolicy decides.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::{Client, ResourceExt};
use kube_netproxy::Protocol;
use kube_netproxy::policy::{Decision, Flow, Policies};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::ResourceRef;

/// A connection to check. `from` and `to` are each `NAMESPACE/POD`, a pod in the default namespace, or an IP
/// address.
#[derive(Deserialize)]
pub(super) struct ConnectivityQuery {
    from: String,
    to: String,
    port: u16,
    protocol: String,
}

pub(super) async fn decide(client: &Client, query: ConnectivityQuery) -> Result<Value> {
    let protocol =
        Protocol::parse(Some(&query.protocol)).ok_or_else(|| invalid("the protocol is TCP, UDP or SCTP"))?;
    let mut policies = Policies::default();
    policies.restrict_egress_to_node();
    let from = load_endpoint(client, query.from.trim(), &mut policies).await?;
    let to = load_endpoint(client, query.to.trim(), &mut policies).await?;
    let mut pairs = from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
    let pair = pairs.find(|(from, to)| from.is_ipv4() == to.is_ipv4());
    let (from, to) = pair.ok_or_else(|| invalid("the two have no IP family in common"))?;
    let verdict = policies.decide(&Flow::new(from, to, protocol, query.port));
    let sides = [
        describe_decision("egress", verdict.sender.as_deref(), from, &verdict.egress),
        describe_decision("ingress", verdict.receiver.as_deref(), to, &verdict.ingress),
    ];
    Ok(json!({"allowed": verdict.is_allowed(), "sides": sides}))
}

/// Loads one endpoint's pod, namespace and NetworkPolicies into `policies`, and returns its IP addresses.
async fn load_endpoint(client: &Client, endpoint: &str, policies: &mut Policies) -> Result<Vec<IpAddr>> {
    let (pod, addresses) = resolve_endpoint(client, endpoint).await?;
    if let Some(pod) = pod {
        let namespace = pod.namespace().unwrap_or_default();
        policies.set_pod(&pod);
        policies.set_namespace(&ResourceRef::of::<Namespace>().named("", &namespace).get(client).await?);
        ResourceRef::of::<NetworkPolicy>()
            .named(&namespace, "")
            .each(client, |it| policies.set_policy(&it))
            .await?;
    }
    Ok(addresses)
}

async fn resolve_endpoint(client: &Client, endpoint: &str) -> Result<(Option<Pod>, Vec<IpAddr>)> {
    if let Ok(address) = endpoint.parse::<IpAddr>() {
        let fields = format!(
            "status.podIP={address},spec.hostNetwork=false,status.phase!=Succeeded,status.phase!=Failed"
        );
        let mut found = None;
        ResourceRef { fields, ..ResourceRef::of::<Pod>() }.each(client, |pod| found = Some(pod)).await?;
        return Ok((found, vec![address]));
    }
    let (namespace, name) = endpoint.split_once('/').unwrap_or((client.default_namespace(), endpoint));
    let pod: Pod = ResourceRef::of::<Pod>().named(namespace, name).get(client).await?;
    let ips = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    match Vec::from_iter(ips.filter_map(|it| it.ip.parse().ok())) {
        none if none.is_empty() => Err(invalid(format!("pod {namespace}/{name} has no IP address yet"))),
        addresses => Ok((Some(pod), addresses)),
    }
}

fn describe_decision(direction: &str, pod: Option<&str>, address: IpAddr, decision: &Decision) -> Value {
    let (text, policies) = match decision {
        Decision::Allowed { policy, rule } => {
            (format!("is allowed by spec.{direction}[{rule}] of"), vec![&**policy])
        }
        Decision::Denied { policies } => {
            ("is denied: it matches no rule of".into(), policies.iter().map(|it| &**it).collect())
        }
        Decision::Open => ("is allowed: no NetworkPolicy selects the pod for it".into(), Vec::new()),
        Decision::Near => ("is allowed: a pod's own traffic and its node's are exempt".into(), Vec::new()),
        _ => ("is not subject to NetworkPolicies".into(), Vec::new()),
    };
    let (subject, denied) =
        (pod.map_or_else(|| address.to_string(), Into::into), matches!(decision, Decision::Denied { .. }));
    json!({"text": format!("The {direction} of {subject} {text}"), "policies": policies, "denied": denied})
}
