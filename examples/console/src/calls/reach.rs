//! Whether one pod can reach another, and which NetworkPolicy decides.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::{Client, ResourceExt};
use kube_netproxy::Protocol;
use kube_netproxy::policy::{Decision, Flow, Policies};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::Target;

/// Each end is `NAMESPACE/POD`, a pod of the default namespace, or an IP address.
#[derive(Deserialize)]
pub(super) struct Question {
    from: String,
    to: String,
    port: u16,
    protocol: String,
}

pub(super) async fn decide(client: &Client, question: Question) -> Result<Value> {
    let protocol = Protocol::parse(Some(&question.protocol))
        .ok_or_else(|| invalid("the protocol is TCP, UDP or SCTP"))?;
    let mut policies = Policies::default();
    policies.restrict_egress_to_node();
    let from = learn(client, question.from.trim(), &mut policies).await?;
    let to = learn(client, question.to.trim(), &mut policies).await?;
    let mut pairs = from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
    let pair = pairs.find(|(from, to)| from.is_ipv4() == to.is_ipv4());
    let (from, to) = pair.ok_or_else(|| invalid("the two have no IP family in common"))?;
    let verdict = policies.decide(&Flow::new(from, to, protocol, question.port));
    let sides = [
        side("egress", verdict.sender.as_deref(), from, &verdict.egress),
        side("ingress", verdict.receiver.as_deref(), to, &verdict.ingress),
    ];
    Ok(json!({"allowed": verdict.is_allowed(), "sides": sides}))
}

/// Adds what decides for one end: its pod, and that one's namespace with its policies. Returns its addresses.
async fn learn(client: &Client, end: &str, policies: &mut Policies) -> Result<Vec<IpAddr>> {
    let (pod, addresses) = find(client, end).await?;
    if let Some(pod) = pod {
        let namespace = pod.namespace().unwrap_or_default();
        policies.set_pod(&pod);
        policies.set_namespace(&Target::of::<Namespace>().named("", &namespace).get(client).await?);
        Target::of::<NetworkPolicy>()
            .named(&namespace, "")
            .each(client, |it| policies.set_policy(&it))
            .await?;
    }
    Ok(addresses)
}

async fn find(client: &Client, end: &str) -> Result<(Option<Pod>, Vec<IpAddr>)> {
    if let Ok(address) = end.parse::<IpAddr>() {
        let fields = format!(
            "status.podIP={address},spec.hostNetwork=false,status.phase!=Succeeded,status.phase!=Failed"
        );
        let mut found = None;
        Target { fields, ..Target::of::<Pod>() }.each(client, |pod| found = Some(pod)).await?;
        return Ok((found, vec![address]));
    }
    let (namespace, name) = end.split_once('/').unwrap_or((client.default_namespace(), end));
    let pod: Pod = Target::of::<Pod>().named(namespace, name).get(client).await?;
    let ips = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    match Vec::from_iter(ips.filter_map(|it| it.ip.parse().ok())) {
        none if none.is_empty() => Err(invalid(format!("pod {namespace}/{name} has no IP address yet"))),
        addresses => Ok((Some(pod), addresses)),
    }
}

fn side(direction: &str, pod: Option<&str>, address: IpAddr, decision: &Decision) -> Value {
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
    let (who, denied) =
        (pod.map_or_else(|| address.to_string(), Into::into), matches!(decision, Decision::Denied { .. }));
    json!({"text": format!("The {direction} of {who} {text}"), "policies": policies, "denied": denied})
}
