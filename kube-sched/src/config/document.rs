//! The `KubeSchedulerConfiguration` types of `kubescheduler.config.k8s.io/v1`.
//!
//! They mirror upstream's types field by field, including the fields that have no effect here, so that a configuration
//! can be written out again. A new field also needs an entry in [`schema`](super::schema).

use jiff::SignedDuration;
use kube_api_values::duration;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The API group of the scheduler configuration.
pub(super) const GROUP: &str = "kubescheduler.config.k8s.io";
/// The only supported `apiVersion`.
pub(super) const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
/// The only supported `kind`.
pub(super) const KIND: &str = "KubeSchedulerConfiguration";

#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct KubeSchedulerConfiguration {
    pub(super) api_version: String,
    pub(super) kind: String,
    pub(super) parallelism: i32,
    pub(super) leader_election: LeaderElectionConfiguration,
    pub(super) client_connection: ClientConnectionConfiguration,
    // The profiling options of the configuration are accepted but have no effect.
    enable_profiling: bool,
    enable_contention_profiling: Option<bool>,
    pub(super) percentage_of_nodes_to_score: Option<i32>,
    pub(super) pod_initial_backoff_seconds: i64,
    pub(super) pod_max_backoff_seconds: i64,
    pub(super) profiles: Vec<KubeSchedulerProfile>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) extenders: Vec<ExtenderSection>,
    // `delayCacheUntilActive` has no effect: watches always start only after leadership is acquired.
    #[serde(skip_serializing_if = "is_default")]
    delay_cache_until_active: bool,
}

impl Default for KubeSchedulerConfiguration {
    fn default() -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: KIND.to_owned(),
            parallelism: 16,
            leader_election: LeaderElectionConfiguration::default(),
            client_connection: ClientConnectionConfiguration::default(),
            enable_profiling: true,
            enable_contention_profiling: None,
            percentage_of_nodes_to_score: None,
            pod_initial_backoff_seconds: 1,
            pod_max_backoff_seconds: 10,
            profiles: Vec::new(),
            extenders: Vec::new(),
            delay_cache_until_active: false,
        }
    }
}

impl KubeSchedulerConfiguration {
    /// Sets defaults for fields that are missing or have a zero value.
    pub(super) fn set_defaults(&mut self) {
        self.leader_election.set_defaults();
        self.client_connection.set_defaults();
        self.enable_contention_profiling.get_or_insert(self.enable_profiling);
        self.percentage_of_nodes_to_score.get_or_insert(0);

        // A configuration without profiles gets a default profile, and a single profile defaults to the name
        // `default-scheduler`.
        if self.profiles.is_empty() {
            self.profiles.push(KubeSchedulerProfile::default());
        }
        if let [single] = self.profiles.as_mut_slice() {
            single.scheduler_name.get_or_insert_with(|| "default-scheduler".to_owned());
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Defaults a field as upstream does, whose types cannot tell a zero value from a missing one.
fn set_if_zero<T: Default + PartialEq>(value: &mut T, default: T) {
    if is_default(value) {
        *value = default;
    }
}

#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct LeaderElectionConfiguration {
    pub(super) leader_elect: bool,
    #[serde(with = "duration")]
    pub(super) lease_duration: SignedDuration,
    #[serde(with = "duration")]
    pub(super) renew_deadline: SignedDuration,
    #[serde(with = "duration")]
    pub(super) retry_period: SignedDuration,
    pub(super) resource_lock: String,
    pub(super) resource_name: String,
    pub(super) resource_namespace: String,
}

impl Default for LeaderElectionConfiguration {
    fn default() -> Self {
        Self {
            leader_elect: true,
            lease_duration: SignedDuration::from_secs(15),
            renew_deadline: SignedDuration::from_secs(10),
            retry_period: SignedDuration::from_secs(2),
            resource_lock: "leases".to_owned(),
            resource_name: "kube-scheduler".to_owned(),
            resource_namespace: "kube-system".to_owned(),
        }
    }
}

impl LeaderElectionConfiguration {
    fn set_defaults(&mut self) {
        let default = Self::default();
        set_if_zero(&mut self.lease_duration, default.lease_duration);
        set_if_zero(&mut self.renew_deadline, default.renew_deadline);
        set_if_zero(&mut self.retry_period, default.retry_period);
        set_if_zero(&mut self.resource_lock, default.resource_lock);
        set_if_zero(&mut self.resource_name, default.resource_name);
        set_if_zero(&mut self.resource_namespace, default.resource_namespace);
    }
}

#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct ClientConnectionConfiguration {
    pub(super) kubeconfig: String,
    // The content types have no effect: the client always uses JSON, which every API server supports.
    accept_content_types: String,
    content_type: String,
    pub(super) qps: f32,
    pub(super) burst: i32,
}

impl Default for ClientConnectionConfiguration {
    fn default() -> Self {
        Self {
            kubeconfig: String::new(),
            accept_content_types: String::new(),
            content_type: "application/vnd.kubernetes.protobuf".to_owned(),
            qps: 50.0,
            burst: 100,
        }
    }
}

impl ClientConnectionConfiguration {
    fn set_defaults(&mut self) {
        let default = Self::default();
        set_if_zero(&mut self.content_type, default.content_type);
        set_if_zero(&mut self.qps, default.qps);
        set_if_zero(&mut self.burst, default.burst);
    }
}

#[derive(Debug, Clone, Deserialize, Serialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct KubeSchedulerProfile {
    pub(super) scheduler_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) percentage_of_nodes_to_score: Option<i32>,
    pub(super) plugins: ExtensionPointPlugins,
    pub(super) plugin_config: Vec<PluginConfigSection>,
}

impl KubeSchedulerProfile {
    /// Returns the arguments in the plugin's `pluginConfig` entry, if it has one.
    pub(super) fn plugin_args(&self, plugin: &str) -> Option<&Value> {
        let config = self.plugin_config.iter().find(|config| config.name == plugin)?;
        Some(&config.args)
    }
}

/// The plugins enabled and disabled at each extension point.
#[derive(Debug, Clone, Deserialize, Serialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct ExtensionPointPlugins {
    pub(super) pre_enqueue: PluginSet,
    pub(super) queue_sort: PluginSet,
    pub(super) pre_filter: PluginSet,
    pub(super) filter: PluginSet,
    pub(super) post_filter: PluginSet,
    pub(super) pre_score: PluginSet,
    pub(super) score: PluginSet,
    pub(super) reserve: PluginSet,
    pub(super) permit: PluginSet,
    pub(super) pre_bind: PluginSet,
    pub(super) bind: PluginSet,
    pub(super) post_bind: PluginSet,
    pub(super) multi_point: PluginSet,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct PluginSet {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) enabled: Vec<PluginEntry>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) disabled: Vec<PluginEntry>,
}

impl PluginSet {
    /// Returns whether the plugin is disabled by name or by the wildcard `*`.
    pub(super) fn disables(&self, name: &str) -> bool {
        self.disables_all() || self.disabled.iter().any(|entry| entry.name == name)
    }

    /// Returns whether the wildcard `*` disables all default and `multiPoint` plugins.
    pub(super) fn disables_all(&self) -> bool {
        self.disabled.iter().any(|entry| entry.name == "*")
    }
}

/// A plugin in a [`PluginSet`]: upstream's `Plugin`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct PluginEntry {
    pub(super) name: String,
    #[serde(default)]
    pub(super) weight: i32,
}

impl PluginEntry {
    /// Returns the weight of the plugin's score. Zero or unset means 1.
    pub(super) fn score_weight(&self) -> i64 {
        if self.weight == 0 { 1 } else { i64::from(self.weight) }
    }
}

/// The arguments of one plugin: upstream's `PluginConfig`.
#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct PluginConfigSection {
    pub(super) name: String,
    #[serde(default)]
    pub(super) args: Value,
}

#[derive(Debug, Clone, Deserialize, Serialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct ExtenderSection {
    pub(super) url_prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) filter_verb: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) preempt_verb: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) prioritize_verb: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) weight: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) bind_verb: String,
    #[serde(rename = "enableHTTPS", skip_serializing_if = "is_default")]
    pub(super) enable_https: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tls_config: Option<ExtenderTlsSection>,
    #[serde(rename = "httpTimeout", with = "duration")]
    pub(super) http_timeout: SignedDuration,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) node_cache_capable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) managed_resources: Vec<ExtenderManagedResource>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ignorable: bool,
}

/// An extender's TLS configuration. Empty fields count as unset.
#[derive(Debug, Clone, Deserialize, Serialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct ExtenderTlsSection {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) insecure: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) server_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) cert_file: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) key_file: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ca_file: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) cert_data: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) key_data: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ca_data: String,
}

#[derive(Debug, Clone, PartialEq, Deserialize, Serialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct ExtenderManagedResource {
    pub(super) name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ignored_by_scheduler: bool,
}
