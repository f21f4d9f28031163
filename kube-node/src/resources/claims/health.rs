//! Follows the health that a DRA driver reports for its devices.
//!
//! A report expires unless the driver repeats it, and all reports end with the stream. Nothing is
//! checkpointed: after a restart of the kubelet, the health is unknown until the driver reports it again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::ResourceHealth;
use parking_lot::Mutex;
use serde_json::json;
use tokio::{sync::watch, time::Instant};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use super::{
    checkpoint::PreparedDevice,
    messages::{DeviceHealth, DeviceIdentifier, NodeWatchResourcesResponse},
};
use crate::host::rpc::ReconnectingClient;

/// The delay before a stream that has ended is opened again.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a report is valid if the driver does not say, and at most.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);
/// The API server's limit for a health message.
const MAX_MESSAGE_BYTES: usize = 1024;
/// The maximum number of devices tracked per driver. The health of further devices is unknown.
const MAX_DEVICES: usize = 16_384;

/// The `health` of a device in a container's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Healthy,
    Unhealthy,
    Unknown,
}

impl Health {
    fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "Healthy",
            Self::Unhealthy => "Unhealthy",
            Self::Unknown => "Unknown",
        }
    }
}

#[derive(Debug)]
struct HealthReport {
    health: Health,
    message: String,
    expires: Instant,
}

/// The unexpired reports of one driver.
#[derive(Debug, Default)]
struct HealthReports(BTreeMap<DeviceIdentifier, HealthReport>);

impl HealthReports {
    /// Adds reports and drops those that have expired. Returns whether any health or message has changed.
    fn update(&mut self, devices: Vec<DeviceHealth>, now: Instant) -> bool {
        let mut has_changed = false;
        for device in devices {
            let report = HealthReport::new(&device, now);
            let Some(id) = device.device else { continue };
            let old = self.0.get(&id);
            if old.is_none() && self.0.len() >= MAX_DEVICES {
                continue;
            }

            // A repeated report only postpones the expiry.
            let is_repeated =
                old.is_some_and(|old| old.health == report.health && old.message == report.message);
            has_changed |= !is_repeated;
            self.0.insert(id, report);
        }

        let before = self.0.len();
        self.0.retain(|_, report| report.expires > now);
        has_changed || self.0.len() < before
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.0.values().map(|report| report.expires).min()
    }
}

impl HealthReport {
    fn new(device: &DeviceHealth, now: Instant) -> Self {
        const ELLIPSIS: &str = "...";

        let health = match device.health {
            DeviceHealth::HEALTHY => Health::Healthy,
            DeviceHealth::UNHEALTHY => Health::Unhealthy,
            _ => Health::Unknown,
        };

        let mut message = device.message.clone();
        if message.len() > MAX_MESSAGE_BYTES {
            message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES - ELLIPSIS.len()));
            message.push_str(ELLIPSIS);
        }

        let timeout = match u64::try_from(device.health_check_timeout_seconds) {
            Ok(seconds) if seconds > 0 => Duration::from_secs(seconds).min(MAX_TIMEOUT),
            _ => DEFAULT_TIMEOUT,
        };
        Self { health, message, expires: now + timeout }
    }
}

/// Watches the device health of one driver instance until it is dropped.
#[derive(Debug)]
pub(super) struct HealthWatcher {
    reports: Arc<Mutex<HealthReports>>,
    _task: AbortOnDropHandle<()>,
}

impl HealthWatcher {
    /// Starts watching a driver that advertises `services`. `changed` is notified whenever a health changes.
    pub(super) fn start(
        peer: Arc<ReconnectingClient>,
        services: &[String],
        changed: watch::Sender<()>,
    ) -> Self {
        // Drivers that implement only the alpha service need not advertise it.
        let method = if services.iter().any(|service| service == "v1.DRAResourceHealth") {
            "/v1.DRAResourceHealth/NodeWatchResources"
        } else {
            "/v1alpha1.DRAResourceHealth/NodeWatchResources"
        };

        let reports = Arc::<Mutex<HealthReports>>::default();
        let task = tokio::spawn(watch_health(peer, method, Arc::clone(&reports), changed));
        Self { reports, _task: AbortOnDropHandle::new(task) }
    }
}

/// Keeps a health stream open. Returns only if the driver does not implement the service.
async fn watch_health(
    peer: Arc<ReconnectingClient>,
    method: &'static str,
    reports: Arc<Mutex<HealthReports>>,
    changed: watch::Sender<()>,
) {
    loop {
        let ended = follow(&peer, method, &reports, &changed).await;
        let dropped = std::mem::take(&mut reports.lock().0);
        changed.send_if_modified(|()| !dropped.is_empty());

        match ended {
            Err(status) if status.code() == Code::Unimplemented => {
                tracing::debug!("a DRA driver does not report the health of its devices");
                return;
            }
            Err(status) => tracing::debug!(%status, "the health stream of a DRA driver failed"),
            Ok(()) => {}
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Applies the reports of one stream until it ends.
async fn follow(
    peer: &ReconnectingClient,
    method: &'static str,
    reports: &Mutex<HealthReports>,
    changed: &watch::Sender<()>,
) -> Result<(), Status> {
    let connection = peer.connection().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut stream = connection.stream::<_, NodeWatchResourcesResponse>(method, ()).await?;
    loop {
        // Wake up at the next expiry even without a message, so that the update drops the expired report.
        let expiry = reports.lock().next_expiry().unwrap_or_else(|| Instant::now() + MAX_TIMEOUT);
        let devices = match tokio::time::timeout_at(expiry, stream.message()).await {
            Ok(Ok(Some(response))) => response.devices,
            Ok(Ok(None)) => return Ok(()),
            Ok(Err(status)) => return Err(status),
            Err(_expired) => Vec::new(),
        };

        let has_changed = reports.lock().update(devices, Instant::now());
        changed.send_if_modified(|()| has_changed);
    }
}

/// Returns a device's entry for a container status. Without a watcher or a report, its health is unknown.
pub(super) fn resource_health(
    watcher: Option<&HealthWatcher>,
    driver: &str,
    device: &PreparedDevice,
) -> ResourceHealth {
    let PreparedDevice { pool_name, device_name, cdi_devices, .. } = device;
    let id = cdi_devices.first().cloned().unwrap_or_else(|| format!("{driver}/{pool_name}/{device_name}"));
    let key = DeviceIdentifier { pool_name: pool_name.clone(), device_name: device_name.clone() };

    let reports = watcher.map(|watcher| watcher.reports.lock());
    let report = reports.as_ref().and_then(|reports| reports.0.get(&key));
    let health = report.map_or(Health::Unknown, |report| report.health).as_str();
    let message = report.map(|report| &report.message).filter(|message| !message.is_empty());

    // The application chooses the version of k8s-openapi, whose types for Kubernetes 1.35 have no `message`.
    // Deserializing works with every version, because it ignores unknown fields.
    serde_json::from_value(json!({"resourceID": id, "health": health, "message": message}))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn health_reports_expire_unless_repeated() {
        let device = |name: &str, seconds: i64, message: &str| DeviceHealth {
            device: Some(DeviceIdentifier { pool_name: "p".into(), device_name: name.into() }),
            health: 1,
            health_check_timeout_seconds: seconds,
            message: message.into(),
        };
        let mut reports = HealthReports::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(reports.update(vec![device("a", 0, ""), device("b", i64::MAX, "")], at(0)));
        assert!(!reports.update(vec![device("a", -1, "")], at(10)), "a repeated report is no change");
        assert_eq!(reports.next_expiry(), Some(at(40)));
        assert!(!reports.update(Vec::new(), at(39)));
        assert!(reports.update(Vec::new(), at(40)));
        assert!(reports.update(vec![device("b", 5, &"é".repeat(600))], at(41)));
        assert_eq!(Vec::from_iter(reports.0.values().map(|report| report.message.len())), [1023]);
    }
}
