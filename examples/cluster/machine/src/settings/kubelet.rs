//! The cluster-wide settings as fields of a `KubeletConfiguration`. Pure.

use kube_cluster_compose::Failure;
use kube_node::Settings;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::ClusterSettings;

pub(super) const FIELDS: [&str; 6] = [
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

impl ClusterSettings {
    pub(super) fn kubelet_fields(&self) -> Map<String, Value> {
        let (high, grace) = (self.image_gc_high_threshold, self.shutdown_grace_period.as_secs());
        let values = [
            json!(self.eviction_hard),
            json!(high),
            json!(high.saturating_sub(5)),
            json!(format!("{grace}s")),
            json!(format!("{}s", grace / 3)),
            json!(self.system_reserved),
        ];
        FIELDS.map(String::from).into_iter().zip(values).collect()
    }

    /// Reads the valid fields. A value that a kubelet would refuse is ignored: one edit of the ConfigMap must not stop every machine.
    pub(super) fn read_kubelet_fields(&mut self, fields: &Map<String, Value>) {
        let [eviction, high, _, grace, _, reserved] = FIELDS.map(|name| fields.get(name));
        self.set_if_valid(eviction, |settings| &mut settings.eviction_hard);
        self.set_if_valid(high, |settings| &mut settings.image_gc_high_threshold);
        self.set_if_valid(grace, |settings| &mut settings.shutdown_grace_period);
        self.set_if_valid(reserved, |settings| &mut settings.system_reserved);
    }

    fn set_if_valid<T: DeserializeOwned>(&mut self, value: Option<&Value>, field: fn(&mut Self) -> &mut T) {
        let Some(value) = value.and_then(|value| T::deserialize(value).ok()) else { return };
        let mut changed = self.clone();
        *field(&mut changed) = value;
        if changed.kubelet_settings(&Value::Null).is_ok() {
            *self = changed;
        }
    }

    fn kubelet_settings(&self, overrides: &Value) -> Result<Settings, Failure> {
        let mut document = Value::Object(self.kubelet_fields());
        (document["apiVersion"], document["kind"]) =
            (json!("kubelet.config.k8s.io/v1beta1"), json!("KubeletConfiguration"));
        overrides
            .as_object()
            .into_iter()
            .flatten()
            .for_each(|(field, value)| document[field] = value.clone());
        Ok(Settings::from_yaml(&document.to_string())?)
    }

    /// Configures a kubelet. This machine's `own` KubeletConfiguration takes precedence; the node's name, paths and labels are kept.
    pub(crate) fn apply_to_kubelet(
        &self,
        own: &Value,
        config: &mut kube_node::Config,
    ) -> Result<(), Failure> {
        if let Some((field, instead)) = RESERVED.iter().find(|(field, _)| own.get(field).is_some()) {
            return Err(format!("--kubelet-arg: `cluster` sets {field} itself{instead}").into());
        }
        let read = self.kubelet_settings(own)?;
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
    use super::*;

    #[test]
    fn invalid_kubelet_config_fields_are_ignored() {
        let fields = json!({"imageGCHighThresholdPercent": 150, "evictionHard": {"memory.available": "much"},
            "shutdownGracePeriod": "soon", "systemReserved": {"cpu": "1"}});
        let mut settings = ClusterSettings::default();
        settings.read_kubelet_fields(fields.as_object().unwrap());
        let system_reserved = [("cpu".into(), "1".into())].into();
        assert_eq!(settings, ClusterSettings { system_reserved, ..Default::default() });
    }
}
