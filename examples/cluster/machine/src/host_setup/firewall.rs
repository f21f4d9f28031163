//! Keeps the machine's firewall open for pods, and says so.

use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_node::network::firewall::{Finding, Firewall};

use crate::{MachineConfig, Runtime};
use kube_cluster_compose::Supervisor;

const PERIOD: Duration = Duration::from_secs(3);

/// The firewall, as far as it is about the interfaces of pods.
pub(crate) fn of(machine: &MachineConfig) -> Firewall {
    let is_built_in = machine.has_built_in_network() || machine.runtime() == Runtime::Fake;
    // The usual CNI plugins name them so.
    let firewall = if is_built_in { built_in() } else { Firewall::new("veth") };
    let firewall = firewall.with_pod_cidrs(machine.cluster_cidrs());
    if machine.has_ipv6() { firewall.with_ipv6() } else { firewall }
}

/// The firewall, for the only interfaces that get rules.
pub(super) fn built_in() -> Firewall {
    Firewall::new("kube")
}

pub(super) async fn start(machine: &MachineConfig, supervisor: &Supervisor, progress: &mut Progress) {
    let (firewall, is_ours) = (of(machine), machine.manages_firewall());
    let findings = match is_ours {
        true => firewall.open().await,
        false => async { built_in().cleanup().await.and(firewall.inspect().await) }.await,
    };
    let findings =
        findings.inspect_err(|error| tracing::warn!(%error, "firewall check failed")).unwrap_or_default();
    for finding in &findings {
        match finding {
            Finding::Open { .. } if is_ours => {
                progress.ready("firewall", &format!("{finding} (see --no-firewall-rules)"))
            }
            Finding::Open { .. } => progress.ready("firewall", &finding.to_string()),
            _ => progress.say(&format!("  {finding}")),
        }
    }
    if is_ours {
        let shutdown = supervisor.shutdown();
        supervisor.spawn("firewall", async move {
            shutdown.run_until_cancelled(keep_open(firewall, findings)).await;
            Ok::<_, Failure>(())
        });
    }
}

async fn keep_open(firewall: Firewall, mut told: Vec<Finding>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let Ok(findings) = firewall.open().await else { continue };
        for finding in findings.iter().filter(|finding| !told.contains(finding)) {
            tracing::warn!("the firewall has changed: {finding}");
        }
        told = findings;
    }
}
