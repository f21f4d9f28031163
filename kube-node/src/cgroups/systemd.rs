//! Slices, over systemd's bus.

use std::time::Duration;

use kube_node_host::cgroup::weight;
use zbus::{Connection, Proxy, Variant};

use crate::seam::Resources;
use crate::{Error, Result};

const PATIENCE: Duration = Duration::from_secs(30);

type Properties = Vec<(&'static str, Variant<'static>)>;

/// Makes the slice at this path, or gives the one that is there these resources, until the machine stops.
pub(super) async fn configure(path: &str, resources: &Resources, unified: bool) -> Result<()> {
    let (unit, numbers) = (unit(path), numbers(resources, unified));
    let properties: Properties = numbers.into_iter().map(|(name, number)| (name, number.into())).collect();
    in_time(unit, async {
        let (systemd, others) = (manager().await?, Vec::<(&str, Properties)>::new());
        match systemd.call_method("StartTransientUnit", &(unit, "replace", &properties, others)).await {
            Err(error) if is(&error, "UnitExists") => {
                systemd.call_method("SetUnitProperties", &(unit, true, &properties)).await.map(drop)
            }
            started => started.map(drop),
        }
    })
    .await
}

/// Ends the slice at this path, if there is one.
pub(super) async fn stop(path: &str) -> Result<()> {
    let unit = unit(path);
    in_time(unit, async {
        match manager().await?.call_method("StopUnit", &(unit, "replace")).await {
            Err(error) if is(&error, "NoSuchUnit") => Ok(()),
            stopped => stopped.map(drop),
        }
    })
    .await
}

/// A connection of its own each time: slices change seldom, and the bus may have been restarted.
async fn manager() -> zbus::Result<Proxy<'static>> {
    let (service, object) = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1");
    Proxy::new_owned(Connection::system().await?, service, object, "org.freedesktop.systemd1.Manager").await
}

async fn in_time(unit: &str, call: impl Future<Output = zbus::Result<()>>) -> Result<()> {
    let answer = tokio::time::timeout(PATIENCE, call)
        .await
        .map_err(|_| Error::Deadline(format!("systemd: {unit}")))?;
    answer.map_err(|error| Error::Failed(format!("systemd: {unit}: {error}")))
}

fn is(error: &zbus::Error, which: &str) -> bool {
    matches!(error, zbus::Error::MethodError(name, ..) if name.ends_with(which))
}

fn unit(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// systemd's names and numbers for what is set.
fn numbers(resources: &Resources, unified: bool) -> Vec<(&'static str, u64)> {
    let limit = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX);
    let (shares, memory) = (resources.cpu_shares, resources.memory_limit.map(limit));
    // It keeps whole percents of a CPU, and must not round down below the quotas of the containers.
    let per_second = |quota: i64| match u64::try_from(quota) {
        Ok(quota) => (quota.saturating_mul(1_000_000) / resources.cpu_period.unwrap_or(100_000).max(1))
            .next_multiple_of(10_000),
        Err(_) => u64::MAX,
    };
    let all = [
        if unified { ("CPUWeight", shares.map(weight)) } else { ("CPUShares", shares) },
        ("CPUQuotaPerSecUSec", resources.cpu_quota.map(per_second)),
        (if unified { "MemoryMax" } else { "MemoryLimit" }, memory),
        ("MemorySwapMax", memory.filter(|_| unified).map(|_| 0)),
        ("TasksMax", resources.pids_limit.map(limit)),
    ];
    all.into_iter().filter_map(|(name, number)| Some((name, number?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_have_systemds_names() {
        let resources = Resources {
            cpu_shares: Some(1024),
            cpu_quota: Some(12_500),
            memory_limit: Some(4096),
            pids_limit: Some(7),
            ..Resources::default()
        };
        let (quota, tasks) = (("CPUQuotaPerSecUSec", 130_000), ("TasksMax", 7));
        assert_eq!(
            numbers(&resources, true),
            [("CPUWeight", 39), quota, ("MemoryMax", 4096), ("MemorySwapMax", 0), tasks]
        );
        assert_eq!(numbers(&resources, false), [("CPUShares", 1024), quota, ("MemoryLimit", 4096), tasks]);
        assert_eq!(numbers(&Resources::default(), true), []);
    }
}
