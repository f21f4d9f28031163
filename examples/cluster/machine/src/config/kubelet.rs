//! Converts cluster-wide settings to and from `KubeletConfiguration` fields. Does no I/O.

use kube_cluster_compose::Failure;
use kube_node::{EvictionHard, Settings, ShutdownPolicy};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::ResolvedSettings;

pub(crate) const FIELDS: [&str; 6] = [
    "evictionHard",
    "imageGCHighThresholdPercent",
    "imageGCLowThresholdPercent",
    "shutdownGracePeriod",
    "shutdownGracePeriodCriticalPods",
    "systemReserved",
];

const PID_SIGNAL: &str = "pid.available";

/// The kubelet fields that the administrator cannot override, each with a hint at the flag to use instead, if any.
const RESERVED_FIELDS: [(&str, &str); 12] = [
    ("port", ": use --kubelet-port"),
    ("containerRuntimeEndpoint", ": use --runtime"),
    ("cgroupDriver", ": use --cgroup-driver"),
    ("address", ""),
    ("authentication", ""),
    ("authorization", ""),
    ("clusterDomain", ": use --cluster-domain"),
    ("enableServer", ""),
    ("podLogsDir", ""),
    ("staticPodPath", ""),
    ("tlsCertFile", ""),
    ("tlsPrivateKeyFile", ""),
];

impl ResolvedSettings {
    pub(crate) fn kubelet_fields(&self) -> Map<String, Value> {
        let high = self.image_gc_high_threshold;
        let grace = self.shutdown_grace_period.as_secs();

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

    /// Reads the settings from kubelet fields. Skips values that a kubelet would reject, so that one bad edit of
    /// the ConfigMap cannot stop every machine, and returns the names of their fields.
    pub(crate) fn read_kubelet_fields(&mut self, fields: &Map<String, Value>) -> Vec<&'static str> {
        let [eviction, high, _, grace, _, reserved] = FIELDS.map(|name| (name, fields.get(name)));
        let skipped = [
            self.set_if_valid(eviction, |settings| &mut settings.eviction_hard),
            self.set_if_valid(high, |settings| &mut settings.image_gc_high_threshold),
            self.set_if_valid(grace, |settings| &mut settings.shutdown_grace_period),
            self.set_if_valid(reserved, |settings| &mut settings.system_reserved),
        ];
        skipped.into_iter().filter_map(Result::err).collect()
    }

    fn set_if_valid<T: DeserializeOwned>(
        &mut self,
        (name, value): (&'static str, Option<&Value>),
        field: fn(&mut Self) -> &mut T,
    ) -> Result<(), &'static str> {
        let Some(value) = value else { return Ok(()) };
        let mut changed = self.clone();
        *field(&mut changed) = T::deserialize(value).map_err(|_| name)?;

        changed.kubelet_settings(&Value::Null).map_err(|_| name)?;
        *self = changed;
        Ok(())
    }

    /// Gives each of the kubelet's settings to the kubelet's own parser, beside the defaults of the others.
    pub(super) fn kubelet_checks(&self) -> [(&'static str, Result<(), String>); 4] {
        let check =
            |alone: Self| alone.kubelet_settings(&Value::Null).map(drop).map_err(|error| error.to_string());
        let Self { eviction_hard, image_gc_high_threshold, shutdown_grace_period, system_reserved, .. } =
            self.clone();

        [
            ("eviction-hard", check(Self { eviction_hard, ..Self::default() })),
            ("image-gc-high-threshold", check(Self { image_gc_high_threshold, ..Self::default() })),
            ("shutdown-grace-period", check(Self { shutdown_grace_period, ..Self::default() })),
            ("system-reserved", check(Self { system_reserved, ..Self::default() })),
        ]
    }

    fn kubelet_settings(&self, overrides: &Value) -> Result<Settings, Failure> {
        let mut document = Value::Object(self.kubelet_fields());
        document["apiVersion"] = json!("kubelet.config.k8s.io/v1beta1");
        document["kind"] = json!("KubeletConfiguration");

        // The stored thresholds of a cluster may lack this one. They stay as they are, so that a rollback finds its own.
        if !self.eviction_hard.contains_key(PID_SIGNAL)
            && let Some(default) = EvictionHard::default().by_signal().get(PID_SIGNAL)
        {
            document["evictionHard"][PID_SIGNAL] = json!(default);
        }

        overrides
            .as_object()
            .into_iter()
            .flatten()
            .for_each(|(field, value)| document[field] = value.clone());
        Ok(Settings::from_yaml(&document.to_string())?)
    }

    /// Applies these settings to a kubelet config. This machine's KubeletConfiguration `overrides` takes
    /// precedence. The node's name, paths and labels are kept.
    pub(crate) fn apply_to_kubelet(
        &self,
        overrides: &Value,
        config: &mut kube_node::Config,
    ) -> Result<(), Failure> {
        if let Some((field, hint)) = RESERVED_FIELDS.iter().find(|(field, _)| overrides.get(field).is_some())
        {
            return Err(format!("--kubelet-arg: `cluster` sets {field} itself{hint}").into());
        }

        let read = self.kubelet_settings(overrides)?;
        read.ignored()
            .iter()
            .for_each(|(field, reason)| tracing::warn!("kubelet: {field} has no effect: {reason}"));

        let read = read.agent;
        let previous = config.clone();
        *config = kube_node::Config {
            cluster_dns: if read.cluster_dns.is_empty() {
                previous.cluster_dns
            } else {
                read.cluster_dns.clone()
            },
            system_log_dir: read.system_log_dir.clone().and(previous.system_log_dir),
            node_name: previous.node_name,
            node_ips: previous.node_ips,
            labels: previous.labels,
            cluster_domain: previous.cluster_domain,
            root_dir: previous.root_dir,
            log_dir: previous.log_dir,
            container_log_links: previous.container_log_links,
            static_pod_path: previous.static_pod_path,
            static_pod_validator: previous.static_pod_validator,
            credential_providers: previous.credential_providers,
            files: previous.files,
            // Failing the pods would end those without a controller, and delete the data in emptyDir volumes.
            shutdown_policy: ShutdownPolicy::Suspend,
            ..read
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_kubelet_config_fields_are_skipped_and_named() {
        let fields = json!({"imageGCHighThresholdPercent": 150, "evictionHard": {"memory.available": "much"},
            "shutdownGracePeriod": "soon", "systemReserved": {"cpu": "1"}});
        let mut settings = ResolvedSettings::default();
        let skipped = settings.read_kubelet_fields(fields.as_object().unwrap());
        assert_eq!(skipped, ["evictionHard", "imageGCHighThresholdPercent", "shutdownGracePeriod"]);
        let system_reserved = [("cpu".into(), "1".into())].into();
        assert_eq!(settings, ResolvedSettings { system_reserved, ..Default::default() });
    }

    #[test]
    fn pid_eviction_threshold_has_a_default_that_is_not_stored() {
        for (stored, expected) in [
            (json!({"memory.available": "1Mi"}), "memory.available<1Mi,pid.available<10%"),
            (json!({"pid.available": "5"}), "pid.available<5"),
        ] {
            let mut settings = ResolvedSettings::default();
            settings.read_kubelet_fields(json!({"evictionHard": stored}).as_object().unwrap());
            let mut config = kube_node::Config::default();
            settings.apply_to_kubelet(&json!({}), &mut config).unwrap();

            assert_eq!(config.eviction_hard, expected.parse().unwrap());
            assert_eq!(settings.kubelet_fields()["evictionHard"], stored);
        }
    }
}
