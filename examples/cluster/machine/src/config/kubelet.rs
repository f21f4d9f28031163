//! Converts cluster-wide settings to and from `KubeletConfiguration` fields. Does no I/O.

use kube_cluster_compose::Failure;
use kube_node::{EvictionHard, Settings, ShutdownPolicy};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::ResolvedSettings;
use super::validation::InvalidSetting;

const EVICTION_HARD: &str = "evictionHard";
const IMAGE_GC_HIGH: &str = "imageGCHighThresholdPercent";
const IMAGE_GC_LOW: &str = "imageGCLowThresholdPercent";
const GRACE_PERIOD: &str = "shutdownGracePeriod";
const CRITICAL_GRACE_PERIOD: &str = "shutdownGracePeriodCriticalPods";
const SYSTEM_RESERVED: &str = "systemReserved";

/// The fields of the `KubeletConfiguration` that the cluster-wide settings determine.
pub(crate) const FIELDS: [&str; 6] =
    [EVICTION_HARD, IMAGE_GC_HIGH, IMAGE_GC_LOW, GRACE_PERIOD, CRITICAL_GRACE_PERIOD, SYSTEM_RESERVED];

/// The percentage points between the high and the low threshold of image garbage collection.
const IMAGE_GC_MARGIN: u8 = 5;

const PID_SIGNAL: &str = "pid.available";

/// A kubelet field that the administrator cannot override.
struct ReservedField {
    name: &'static str,
    /// The flag to use instead.
    flag: Option<&'static str>,
}

const RESERVED_FIELDS: [ReservedField; 12] = [
    ReservedField { name: "port", flag: Some("--kubelet-port") },
    ReservedField { name: "containerRuntimeEndpoint", flag: Some("--runtime") },
    ReservedField { name: "cgroupDriver", flag: Some("--cgroup-driver") },
    ReservedField { name: "address", flag: None },
    ReservedField { name: "authentication", flag: None },
    ReservedField { name: "authorization", flag: None },
    ReservedField { name: "clusterDomain", flag: Some("--cluster-domain") },
    ReservedField { name: "enableServer", flag: None },
    ReservedField { name: "podLogsDir", flag: None },
    ReservedField { name: "staticPodPath", flag: None },
    ReservedField { name: "tlsCertFile", flag: None },
    ReservedField { name: "tlsPrivateKeyFile", flag: None },
];

impl ResolvedSettings {
    /// Returns the value of each of the [`FIELDS`].
    pub(crate) fn kubelet_fields(&self) -> Map<String, Value> {
        let high = self.image_gc_high_threshold;
        let grace = self.shutdown_grace_period.as_secs();

        let fields = [
            (EVICTION_HARD, json!(self.eviction_hard)),
            (IMAGE_GC_HIGH, json!(high)),
            (IMAGE_GC_LOW, json!(high.saturating_sub(IMAGE_GC_MARGIN))),
            (GRACE_PERIOD, json!(format!("{grace}s"))),
            // The last third of the period is reserved for critical pods.
            (CRITICAL_GRACE_PERIOD, json!(format!("{}s", grace / 3))),
            (SYSTEM_RESERVED, json!(self.system_reserved)),
        ];
        fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Reads the settings from kubelet fields. Skips values that a kubelet would reject, so that one bad edit of
    /// the ConfigMap cannot stop every machine, and returns the names of their fields.
    pub(crate) fn read_kubelet_fields(&mut self, fields: &Map<String, Value>) -> Vec<&'static str> {
        let mut skipped = Vec::new();
        for name in FIELDS {
            let Some(value) = fields.get(name) else { continue };
            match self.with_kubelet_field(name, value) {
                Ok(changed) => *self = changed,
                Err(error) => {
                    tracing::debug!(%error, field = name, "skipping a value that a kubelet would reject");
                    skipped.push(name);
                }
            }
        }
        skipped
    }

    /// Returns these settings with one field changed, if a kubelet accepts the result.
    fn with_kubelet_field(&self, name: &str, value: &Value) -> Result<Self, Failure> {
        let mut changed = self.clone();
        match name {
            EVICTION_HARD => changed.eviction_hard = Deserialize::deserialize(value)?,
            IMAGE_GC_HIGH => changed.image_gc_high_threshold = Deserialize::deserialize(value)?,
            GRACE_PERIOD => changed.shutdown_grace_period = Deserialize::deserialize(value)?,
            SYSTEM_RESERVED => changed.system_reserved = Deserialize::deserialize(value)?,
            // The other fields are derived from these.
            _ => return Ok(changed),
        }

        changed.kubelet_settings(None)?;
        Ok(changed)
    }

    /// Gives each of the kubelet's settings to the kubelet's own parser, beside the defaults of the others.
    pub(super) fn invalid_kubelet_settings(&self) -> Vec<InvalidSetting> {
        let Self { eviction_hard, image_gc_high_threshold, shutdown_grace_period, system_reserved, .. } =
            self.clone();
        let isolated = [
            ("eviction-hard", Self { eviction_hard, ..Self::default() }),
            ("image-gc-high-threshold", Self { image_gc_high_threshold, ..Self::default() }),
            ("shutdown-grace-period", Self { shutdown_grace_period, ..Self::default() }),
            ("system-reserved", Self { system_reserved, ..Self::default() }),
        ];

        let mut invalid = Vec::new();
        for (name, settings) in isolated {
            if let Err(error) = settings.kubelet_settings(None) {
                invalid.push(InvalidSetting::new(name, error.to_string()));
            }
        }
        invalid
    }

    /// Parses these settings as a `KubeletConfiguration`, in which `overrides` replace whole fields.
    fn kubelet_settings(&self, overrides: Option<&Map<String, Value>>) -> Result<Settings, Failure> {
        let mut document = Value::Object(self.kubelet_fields());
        document["apiVersion"] = json!("kubelet.config.k8s.io/v1beta1");
        document["kind"] = json!("KubeletConfiguration");

        // The stored thresholds of a cluster may lack this one. They stay as they are, so that a rollback finds its own.
        if !self.eviction_hard.contains_key(PID_SIGNAL)
            && let Some(default) = EvictionHard::default().by_signal().get(PID_SIGNAL)
        {
            document[EVICTION_HARD][PID_SIGNAL] = json!(default);
        }

        if let Some(overrides) = overrides {
            for (field, value) in overrides {
                document[field] = value.clone();
            }
        }
        Ok(Settings::from_yaml(&document.to_string())?)
    }

    /// Applies these settings to a kubelet config. This machine's KubeletConfiguration `overrides` takes
    /// precedence. The node's name, paths and labels are kept.
    pub(crate) fn apply_to_kubelet(
        &self,
        overrides: &Value,
        config: &mut kube_node::Config,
    ) -> Result<(), Failure> {
        for ReservedField { name, flag } in RESERVED_FIELDS {
            if overrides.get(name).is_some() {
                let hint = flag.map_or_default(|flag| format!(": use {flag}"));
                return Err(format!("--kubelet-arg: `cluster` sets {name} itself{hint}").into());
            }
        }

        let settings = self.kubelet_settings(overrides.as_object())?;
        for (field, reason) in settings.ignored() {
            tracing::warn!("kubelet: {field} has no effect: {reason}");
        }

        let read = settings.agent;
        let previous = config.clone();
        *config = kube_node::Config {
            cluster_dns: if read.cluster_dns.is_empty() {
                previous.cluster_dns
            } else {
                read.cluster_dns.clone()
            },
            // The settings can only turn the `/logs/` handler off. Its directory stays the node's.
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
