//! Manages systemd slices over D-Bus.

use std::time::Duration;

use kube_node_host::cgroup::shares_to_weight;
use zbus::{Connection, Proxy, Variant};

use super::memory::{MEMORY_LOW, MEMORY_MIN, SWAP_MAX};
use crate::{Error, Result, pod::resources::DEFAULT_CFS_PERIOD, seam::Resources};

const DBUS_TIMEOUT: Duration = Duration::from_secs(30);
/// The value of a unit property that means no limit.
const INFINITY: u64 = u64::MAX;
const MICROS_PER_SECOND: u64 = 1_000_000;

type UnitProperties = Vec<(&'static str, Variant<'static>)>;

/// Creates a transient slice at this path, or updates an existing one. The settings last until reboot.
/// `unified` tells whether the host uses cgroup v2.
pub(super) async fn configure(path: &str, resources: &Resources, unified: bool) -> Result<()> {
    let unit = unit_name(path);
    let values = unit_properties(resources, unified);
    let properties: UnitProperties = values.into_iter().map(|(name, number)| (name, number.into())).collect();

    with_timeout(unit, async {
        let systemd = manager().await?;
        let aux_units = Vec::<(&str, UnitProperties)>::new();
        match systemd.call_method("StartTransientUnit", &(unit, "replace", &properties, aux_units)).await {
            Err(error) if is_dbus_error(&error, "UnitExists") => {
                let until_reboot = true;
                systemd.call_method("SetUnitProperties", &(unit, until_reboot, &properties)).await.map(drop)
            }
            started => started.map(drop),
        }
    })
    .await
}

/// Stops the slice at this path, if it exists.
pub(super) async fn stop(path: &str) -> Result<()> {
    let unit = unit_name(path);
    with_timeout(unit, async {
        match manager().await?.call_method("StopUnit", &(unit, "replace")).await {
            Err(error) if is_dbus_error(&error, "NoSuchUnit") => Ok(()),
            stopped => stopped.map(drop),
        }
    })
    .await
}

/// Connects to the systemd manager. Each call opens a new connection, because slices rarely change and the
/// bus may have restarted.
async fn manager() -> zbus::Result<Proxy<'static>> {
    let service = "org.freedesktop.systemd1";
    let object = "/org/freedesktop/systemd1";
    Proxy::new_owned(Connection::system().await?, service, object, "org.freedesktop.systemd1.Manager").await
}

async fn with_timeout(unit: &str, call: impl Future<Output = zbus::Result<()>>) -> Result<()> {
    let result = tokio::time::timeout(DBUS_TIMEOUT, call)
        .await
        .map_err(|_| Error::Deadline(format!("systemd: {unit}")))?;
    result.map_err(|error| Error::Failed(format!("systemd: {unit}: {error}")))
}

fn is_dbus_error(error: &zbus::Error, suffix: &str) -> bool {
    matches!(error, zbus::Error::MethodError(name, ..) if name.ends_with(suffix))
}

fn unit_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Converts the resources that are set to systemd unit properties.
fn unit_properties(resources: &Resources, unified: bool) -> Vec<(&'static str, u64)> {
    let mut properties = Vec::new();

    match resources.cpu_shares {
        Some(shares) if unified => properties.push(("CPUWeight", shares_to_weight(shares))),
        Some(shares) => properties.push(("CPUShares", shares)),
        None => {}
    }
    let period = resources.cpu_period.unwrap_or(DEFAULT_CFS_PERIOD);
    if let Some(quota) = resources.cpu_quota {
        properties.push(("CPUQuotaPerSecUSec", quota_per_second(quota, period)));
    }
    // The default is left out, because systemd knows this property only from version 242.
    if period != DEFAULT_CFS_PERIOD {
        properties.push(("CPUQuotaPeriodUSec", period));
    }

    if let Some(bytes) = resources.memory_limit {
        let name = if unified { "MemoryMax" } else { "MemoryLimit" };
        properties.push((name, limit_or_infinity(bytes)));
    }
    if unified {
        // A cgroup with a memory limit gets no swap unless it is allowed some.
        if let Some(bytes) = unified_value(resources, SWAP_MAX) {
            properties.push(("MemorySwapMax", bytes));
        } else if resources.memory_limit.is_some() {
            properties.push(("MemorySwapMax", 0));
        }
        if let Some(bytes) = unified_value(resources, MEMORY_MIN) {
            properties.push(("MemoryMin", bytes));
        }
        if let Some(bytes) = unified_value(resources, MEMORY_LOW) {
            properties.push(("MemoryLow", bytes));
        }
    }

    if let Some(pids) = resources.pids_limit {
        properties.push(("TasksMax", limit_or_infinity(pids)));
    }
    properties
}

/// Converts a CFS quota to microseconds of CPU time per second. A negative quota means no limit.
fn quota_per_second(quota: i64, period: u64) -> u64 {
    let Ok(quota) = u64::try_from(quota) else { return INFINITY };
    let per_second = quota.saturating_mul(MICROS_PER_SECOND) / period.max(1);

    // systemd stores the quota in whole percents of a CPU. Round up, so that it is not below the containers'
    // quotas.
    per_second.next_multiple_of(MICROS_PER_SECOND / 100)
}

/// Converts a limit for which a negative value means none.
fn limit_or_infinity(limit: i64) -> u64 {
    u64::try_from(limit).unwrap_or(INFINITY)
}

/// Returns the value for a cgroup v2 file, which is a number or `max`.
fn unified_value(resources: &Resources, file: &str) -> Option<u64> {
    resources.unified.get(file).map(|text| text.parse().unwrap_or(INFINITY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_convert_to_systemd_properties() {
        let resources = Resources {
            cpu_shares: Some(1024),
            cpu_quota: Some(12_500),
            memory_limit: Some(4096),
            pids_limit: Some(7),
            ..Resources::default()
        };
        let quota = ("CPUQuotaPerSecUSec", 130_000);
        let tasks = ("TasksMax", 7);
        assert_eq!(
            unit_properties(&resources, true),
            [("CPUWeight", 39), quota, ("MemoryMax", 4096), ("MemorySwapMax", 0), tasks]
        );
        assert_eq!(
            unit_properties(&resources, false),
            [("CPUShares", 1024), quota, ("MemoryLimit", 4096), tasks]
        );
        assert_eq!(unit_properties(&Resources::default(), true), []);
        let short = Resources { cpu_quota: Some(5000), cpu_period: Some(10_000), ..Resources::default() };
        assert_eq!(
            unit_properties(&short, true),
            [("CPUQuotaPerSecUSec", 500_000), ("CPUQuotaPeriodUSec", 10_000)]
        );
        let unified =
            [(SWAP_MAX, "max"), (MEMORY_LOW, "5")].map(|(file, value)| (file.into(), value.into())).into();
        let swapping = Resources { memory_limit: Some(9), unified, ..Resources::default() };
        assert_eq!(
            unit_properties(&swapping, true),
            [("MemoryMax", 9), ("MemorySwapMax", u64::MAX), ("MemoryLow", 5)]
        );
    }
}
