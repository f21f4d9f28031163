//! Rebuilds the forwarder when the host's nameservers or a ConfigMap change, and reports their problems.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, ObjectReference};
use kube::Resource;
use kube_ctrl_informer::events::{EventRecord, Recorder, Severity};
use kube_ctrl_informer::{Source, WatchedMap};
use tokio::sync::watch;

use super::config_map::ConfigMapData;
use super::forward::DnsForwarder;
use super::resolver::DnsResolver;
use super::{Config, Upstreams};

/// The interval at which lasting problems are reported again, since Events expire after an hour.
const REPORT_INTERVAL: Duration = Duration::from_secs(1800);
/// The maximum number of problems that are reported for one ConfigMap.
const MAX_PROBLEMS: usize = 8;

/// The sources of the settings that change while the server runs.
#[derive(Default)]
pub(super) struct SettingsSources {
    /// The ConfigMap in the format of kube-dns.
    pub(super) overrides: Option<Source>,
    /// The ConfigMap in the format of `coredns-custom`.
    pub(super) custom: Option<Source>,
    pub(super) upstreams: Option<watch::Receiver<Upstreams>>,
}

#[derive(Clone, Default, PartialEq)]
struct WatchedConfigMap {
    reference: ObjectReference,
    data: ConfigMapData,
}

impl WatchedConfigMap {
    fn read(map: &ConfigMap) -> Option<Self> {
        // Without the version, a change of the metadata alone compares equal.
        let reference = ObjectReference { resource_version: None, ..map.object_ref(&()) };
        Some(Self { reference, data: map.data.clone()? })
    }
}

/// The watch of a ConfigMap that need not exist.
struct ConfigMapWatch {
    map: Option<WatchedMap<ConfigMap, WatchedConfigMap>>,
    current: WatchedConfigMap,
    is_synced: bool,
    problems: Vec<String>,
}

impl ConfigMapWatch {
    fn new(source: Option<Source>) -> Self {
        let map = source.map(|source| WatchedMap::of(source, WatchedConfigMap::read));
        Self { is_synced: map.is_none(), map, current: WatchedConfigMap::default(), problems: Vec::new() }
    }

    /// Waits for the initial list or a change. Cancel safe.
    async fn changed(&mut self) {
        let Some(map) = &mut self.map else { return std::future::pending().await };
        self.current = map.changed(None).await.values().next().cloned().unwrap_or_default();
        self.is_synced = true;
        self.problems.clear();
    }

    fn set_problems(&mut self, problems: Vec<String>, recorder: Option<&Recorder>) {
        if self.problems != problems {
            self.problems = problems;
            self.report(recorder);
        }
    }

    fn report(&self, recorder: Option<&Recorder>) {
        let object = &self.current.reference;
        for problem in self.problems.iter().take(MAX_PROBLEMS) {
            tracing::warn!(config_map = object.name, %problem, "a DNS setting has no effect");
            if let Some(recorder) = recorder {
                recorder.record(EventRecord::new(
                    "dns",
                    object.clone(),
                    Severity::Warning,
                    "IgnoredSetting",
                    problem,
                ));
            }
        }
    }
}

/// Keeps the resolver's forwarder up to date, and sets `loaded` once both ConfigMaps apply. Never returns.
pub(super) async fn watch_settings(
    sources: SettingsSources,
    resolver: &DnsResolver,
    recorder: Option<&Recorder>,
    loaded: &watch::Sender<bool>,
) {
    let SettingsSources { overrides, custom, mut upstreams } = sources;
    let mut overrides = ConfigMapWatch::new(overrides);
    let mut custom = ConfigMapWatch::new(custom);
    let mut config = resolver.forwarder.read().config.clone();
    // The last overrides that were valid. A mistake in the ConfigMap must not take DNS down.
    let mut valid_overrides = ConfigMapData::new();
    let mut report_timer = tokio::time::interval(REPORT_INTERVAL);

    loop {
        loaded.send_replace(overrides.is_synced && custom.is_synced);
        tokio::select! {
            biased;
            _ = report_timer.tick() => {
                overrides.report(recorder);
                custom.report(recorder);
                continue;
            }
            Some(host) = next_upstreams(&mut upstreams) => {
                config.upstreams = host.servers;
                config.search_domains = host.search_domains;
            }
            () = overrides.changed() => match check_overrides(&config, &overrides.current.data) {
                Ok(()) => valid_overrides.clone_from(&overrides.current.data),
                Err(error) => overrides.set_problems(vec![format!("the previous settings stay: {error}")], recorder),
            },
            () = custom.changed() => {}
        }

        match install_forwarder(&config, &valid_overrides, &custom.current.data, resolver) {
            Ok(problems) => custom.set_problems(problems, recorder),
            Err(error) => tracing::warn!(%error, "failed to update DNS upstreams, keeping the previous ones"),
        }
    }
}

async fn next_upstreams(upstreams: &mut Option<watch::Receiver<Upstreams>>) -> Option<Upstreams> {
    let receiver = upstreams.as_mut()?;
    receiver.changed().await.ok()?;
    Some(receiver.borrow_and_update().clone())
}

fn check_overrides(config: &Config, overrides: &ConfigMapData) -> crate::Result<()> {
    config.clone().with_overrides(overrides)?.validate()
}

/// Replaces the forwarder, and returns the problems of `custom`.
fn install_forwarder(
    config: &Config,
    overrides: &ConfigMapData,
    custom: &ConfigMapData,
    resolver: &DnsResolver,
) -> crate::Result<Vec<String>> {
    let config = config.clone().with_overrides(overrides)?;
    let random = resolver.random.lock().fork();
    let (forwarder, problems) = DnsForwarder::new(config, custom.clone(), random)?;
    *resolver.forwarder.write() = Arc::new(forwarder);
    resolver.changed.notify_one();
    Ok(problems)
}
