//! Settings of every node's kubelet. The first machine is told them, and the others read them from the ConfigMap `kubelet-config`.

use std::time::Duration;

use clap::Args;
use kube_cluster_compose::Failure;
use kube_node::{EvictionHard, Settings};
use serde_json::{Map, Value, json};

/// The fields of a `KubeletConfiguration` that these flags stand for.
const FIELDS: [&str; 6] = [
    "evictionHard",
    "imageGCHighThresholdPercent",
    "imageGCLowThresholdPercent",
    "shutdownGracePeriod",
    "shutdownGracePeriodCriticalPods",
    "systemReserved",
];

/// The fields that are not the operator's, each with the way to the same end.
const RESERVED: [(&str, &str); 12] = [
    ("port", ": use --kubelet-port"),
    ("containerRuntimeEndpoint", ": use --runtime"),
    ("cgroupDriver", ": use --cgroup-driver"),
    ("address", ""),
    ("authentication", ""),
    ("authorization", ""),
    ("clusterDomain", ""),
    ("enableServer", ""),
    ("podLogsDir", ""),
    ("staticPodPath", ""),
    ("tlsCertFile", ""),
    ("tlsPrivateKeyFile", ""),
];

/// Settings of the kubelets of all machines.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct KubeletFlags {
    /// Hard eviction thresholds; signals that are omitted have none.
    #[arg(
        long,
        default_value = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%",
        value_name = "THRESHOLDS"
    )]
    pub eviction_hard: EvictionHard,
    /// Disk usage in percent at which image garbage collection starts; 100 disables it.
    #[arg(long, default_value_t = 85, value_parser = clap::value_parser!(u8).range(6..=100), value_name = "PERCENT")]
    pub image_gc_high_threshold: u8,
    /// Grace period for graceful node shutdown, which needs systemd; the last third is for critical pods. 0s disables it.
    #[arg(long, default_value = "30s", value_parser = duration, value_name = "TIME")]
    pub shutdown_grace_period: Duration,
    /// Resources reserved for the system on each node, such as cpu=500m,memory=1Gi.
    #[arg(long, value_delimiter = ',', value_parser = pair, value_name = "RESOURCES")]
    pub system_reserved: Vec<(String, String)>,
    /// What the cluster that this machine has joined says instead.
    #[arg(skip)]
    pub(super) inherited: Map<String, Value>,
}

fn duration(text: &str) -> Result<Duration, String> {
    let time = text.parse::<jiff::SignedDuration>().ok().and_then(|time| time.try_into().ok());
    time.ok_or_else(|| "expected a duration such as 30s or 2m".to_owned())
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (resource, amount) = text.split_once('=').ok_or("expected RESOURCE=QUANTITY")?;
    Ok((resource.to_owned(), amount.to_owned()))
}

impl KubeletFlags {
    /// As fields of a `KubeletConfiguration`.
    pub(super) fn fields(&self) -> Map<String, Value> {
        let (high, grace) = (self.image_gc_high_threshold, self.shutdown_grace_period.as_secs());
        let reserved =
            self.system_reserved.iter().map(|(resource, amount)| (resource.clone(), json!(amount)));
        let values = [
            json!(self.eviction_hard.by_signal()),
            json!(high),
            json!(high.saturating_sub(5)),
            json!(format!("{grace}s")),
            json!(format!("{}s", grace / 3)),
            Value::Object(reserved.collect()),
        ];
        FIELDS.map(String::from).into_iter().zip(values).chain(self.inherited.clone()).collect()
    }

    /// Those fields of a whole `KubeletConfiguration`.
    pub(super) fn fields_of(document: &Value) -> Map<String, Value> {
        FIELDS.into_iter().filter_map(|name| Some((name.to_owned(), document.get(name)?.clone()))).collect()
    }

    /// Tells a kubelet.
    pub(super) fn apply(&self, config: &mut kube_node::Config) -> Result<(), Failure> {
        self.apply_with(&json!({}), config)
    }

    /// Tells a kubelet, with the fields of this machine's `own` KubeletConfiguration above these. Its name, places and labels stay.
    pub(super) fn apply_with(&self, own: &Value, config: &mut kube_node::Config) -> Result<(), Failure> {
        if let Some((field, instead)) = RESERVED.iter().find(|(field, _)| own.get(field).is_some()) {
            return Err(format!("--kubelet-arg: `cluster` sets {field} itself{instead}").into());
        }
        let mut document = Value::Object(self.fields());
        (document["apiVersion"], document["kind"]) =
            (json!("kubelet.config.k8s.io/v1beta1"), json!("KubeletConfiguration"));
        own.as_object().into_iter().flatten().for_each(|(field, value)| document[field] = value.clone());
        let read = Settings::from_yaml(&document.to_string())?;
        read.ignored()
            .iter()
            .for_each(|(field, reason)| tracing::warn!("kubelet: {field} has no effect: {reason}"));
        let (read, was) = (read.agent, config.clone());
        *config = kube_node::Config {
            cluster_dns: if read.cluster_dns.is_empty() { was.cluster_dns } else { read.cluster_dns.clone() },
            system_log_dir: read.system_log_dir.clone().and(was.system_log_dir),
            node_name: was.node_name,
            reports_server_version: was.reports_server_version,
            node_ips: was.node_ips,
            labels: was.labels,
            cluster_domain: was.cluster_domain,
            root_dir: was.root_dir,
            log_dir: was.log_dir,
            container_log_links: was.container_log_links,
            static_pod_path: was.static_pod_path,
            static_pod_validator: was.static_pod_validator,
            credential_providers: was.credential_providers,
            files: was.files,
            ..read
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Flags;

    fn config(flags: &KubeletFlags) -> kube_node::Config {
        let mut config = kube_node::Config::default();
        flags.apply(&mut config).unwrap();
        config
    }

    #[test]
    fn the_thresholds_are_upstreams_and_a_machine_that_joins_gets_the_first_ones() {
        let mut own = Flags::parse_from(["cluster"]).kubelet;
        assert_eq!(
            (config(&own).eviction_hard, config(&own).image_gc_high_percent),
            (EvictionHard::default(), 85)
        );
        let line = "cluster --eviction-hard nodefs.available<1Gi --system-reserved cpu=1,memory=1Gi --shutdown-grace-period 0s";
        own.inherited =
            KubeletFlags::fields_of(&Value::Object(Flags::parse_from(line.split(' ')).kubelet.fields()));
        let joined = config(&own);
        assert_eq!(joined.eviction_hard, "nodefs.available<1Gi".parse().unwrap());
        assert!(joined.shutdown_grace.is_none() && joined.reserved.cpu_millis == 1000);
    }
}
