//! Keeps the host firewall open for pod traffic, and reports its state.

use std::time::Duration;

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::next_poll;
use kube_node::network::firewall::{Firewall, FirewallState};

use super::pod_network::PodNetworkSpec;
use crate::config::RuntimeKind;

const SYNC_PERIOD: Duration = Duration::from_secs(3);

/// Returns the firewall manager for this machine's pod interfaces.
pub(crate) fn for_network(spec: &PodNetworkSpec) -> Firewall {
    let is_built_in = spec.is_built_in() || spec.node.runtime == RuntimeKind::Fake;
    // Common CNI plugins name their interfaces `veth*`.
    let firewall = if is_built_in { built_in() } else { Firewall::new("veth") };
    let firewall = firewall.with_pod_cidrs(spec.node.ranges.cluster_cidrs());
    if spec.node.ranges.has_ipv6() { firewall.with_ipv6() } else { firewall }
}

/// Returns the firewall manager for the built-in pod network's interfaces, the only ones that get rules.
pub(crate) fn built_in() -> Firewall {
    Firewall::new("kube")
}

pub(crate) async fn start(spec: &PodNetworkSpec, supervisor: &TaskSupervisor, progress: &mut Progress) {
    let firewall = for_network(spec);
    let is_managed = spec.manages_firewall();
    let findings = match is_managed {
        true => firewall.open().await,
        false => async { built_in().cleanup().await.and(firewall.inspect().await) }.await,
    };
    let findings =
        findings.inspect_err(|error| tracing::warn!(%error, "firewall check failed")).unwrap_or_default();

    for finding in &findings {
        match finding {
            FirewallState::Open { .. } if is_managed => {
                progress.ready("firewall", &format!("{finding} (see --no-firewall-rules)"))
            }
            FirewallState::Open { .. } => progress.ready("firewall", &finding.to_string()),
            _ => progress.say(&format!("  {finding}")),
        }
    }

    if is_managed {
        let shutdown = supervisor.shutdown();
        supervisor.spawn("firewall", async move {
            shutdown.run_until_cancelled(keep_open(firewall, findings)).await;
            Ok::<_, Failure>(())
        });
    }
}

async fn keep_open(firewall: Firewall, mut reported: Vec<FirewallState>) {
    loop {
        tokio::time::sleep_until(next_poll(SYNC_PERIOD)).await;
        let Ok(findings) = firewall.open().await else { continue };
        for finding in findings.iter().filter(|finding| !reported.contains(finding)) {
            tracing::warn!("the firewall has changed: {finding}");
        }
        reported = findings;
    }
}
