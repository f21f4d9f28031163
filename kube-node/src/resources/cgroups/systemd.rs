//! Manages systemd slices over D-Bus.

use std::time::Duration;

use kube_node_host::cgroup::shares_to_weight;
use zbus::{Connection, Proxy, Variant};

use super::memory::{MEMORY_LOW, MEMORY_MIN, SWAP_MAX};
use crate::{Error, Result, pod::resources::DEFAULT_CFS_PERIOD, seam::Resources};

const DBUS_TIMEOUT: Duration = Duration::from_secs(30);

type UnitProperties = Vec<(&'static str, Variant<'static>)>;

/// Creates a transient slice at this path, or updates an existing one. The settings last until reboot.
pub(super) async fn configure(path: &str, resources: &Resources, unified: bool) -> Result<()> {
    let unit = unit_name(path);
    let values = unit_properties(resources, unified);
    let properties: UnitProperties = values.into_iter().map(|(name, number)| (name, number.into())).collect();
    with_timeout(unit, async {
        let systemd = manager().await?;
        let others = Vec::<(&str, UnitProperties)>::new();
        match systemd.call_method("StartTransientUnit", &(unit, "replace", &properties, others)).await {
            Err(error) if is_dbus_error(&error, "UnitExists") => {
                systemd.call_method("SetUnitProperties", &(unit, true, &properties)).await.map(drop)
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
    let limit = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX);
    let shares = resources.cpu_shares;
    let memory = resources.memory_limit.map(limit);
    // systemd stores the quota in whole percents of a CPU. Round up, so that it is not below the containers'
    // quotas.
    let per_second = |quota: i64| match u64::try_from(quota) {
        Ok(quota) => (quota.saturating_mul(1_000_000)
            / resources.cpu_period.unwrap_or(DEFAULT_CFS_PERIOD).max(1))
        .next_multiple_of(10_000),
        Err(_) => u64::MAX,
    };
    let setting =
        |file: &str| Some(resources.unified.get(file).filter(|_| unified)?.parse().unwrap_or(u64::MAX));
    let all = [
        if unified { ("CPUWeight", shares.map(shares_to_weight)) } else { ("CPUShares", shares) },
        ("CPUQuotaPerSecUSec", resources.cpu_quota.map(per_second)),
        // The default is left out, because systemd knows this property only from version 242.
        ("CPUQuotaPeriodUSec", resources.cpu_period.filter(|period| *period != DEFAULT_CFS_PERIOD)),
        (if unified { "MemoryMax" } else { "MemoryLimit" }, memory),
        ("MemorySwapMax", setting(SWAP_MAX).or(memory.filter(|_| unified).map(|_| 0))),
        ("MemoryMin", setting(MEMORY_MIN)),
        ("MemoryLow", setting(MEMORY_LOW)),
        ("TasksMax", resources.pids_limit.map(limit)),
    ];
    all.into_iter().filter_map(|(name, number)| Some((name, number?))).collect()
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
