//! Keeps a data directory on its container runtime until another one is requested.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kube_api_dial::host_network;
use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDirRecord, generated_names, is_disk_full};
use kube_cluster_programs::host;

use super::history::DataDirState;
use crate::config::{MachineConfig, Runtime, RuntimeSelection};

const ROOTLESS: &str = "rootless";

/// The runtime that a data directory last ran with.
#[derive(Debug, PartialEq)]
pub(crate) enum LastRuntime {
    Known(Runtime),
    Rootless,
    /// A CRI runtime, whose socket an earlier release did not record.
    UnknownCri,
}

impl LastRuntime {
    /// Returns `None` if no node has run in the directory.
    pub(crate) fn read(dir: &Path) -> Option<Self> {
        let record = DataDirRecord::read(dir).unwrap_or_default();
        let recorded = match record.runtime.as_deref() {
            Some(ROOTLESS) => Some(Self::Rootless),
            name => name.and_then(|name| name.parse().ok()).map(Self::Known),
        };

        let is_current =
            |runtime: &Self| !runtime.is_simulated() || real_pods(dir).is_subset(&record.leftover_pods);
        recorded.filter(is_current).or_else(|| Self::infer(dir))
    }

    fn infer(dir: &Path) -> Option<Self> {
        let has = |name| dir.join(name).exists();
        let has_sandboxes = !generated_names(dir, "sandboxes").is_empty();
        let has_run = DataDirState::read(dir).is_ok_and(|state| state.is_ready)
            || !generated_names(dir, "logs").is_empty();

        match dir.join("images.json").metadata() {
            _ if has("rootless/holder.json") => Some(Self::Rootless),
            _ if has("network/cni-plugin.json") && !has_sandboxes => Some(Self::UnknownCri),
            Ok(index) if index.uid() != 0 => Some(Self::Rootless),
            Ok(_) => Some(Self::Known(Runtime::Embedded)),
            Err(_) if has("sandboxes") || !has_run => None,
            // A simulated node writes logs, but has no directory for its pods.
            Err(_) if has("kubelet/pods") => Some(Self::UnknownCri),
            Err(_) => (has("logs") && !has("network/host.json")).then_some(Self::Known(Runtime::Fake)),
        }
    }

    pub(crate) fn is_simulated(&self) -> bool {
        *self == Self::Known(Runtime::Fake)
    }
}

/// Fills in the directory's runtime, unless the configuration names one.
pub(crate) fn apply(mut machine: MachineConfig) -> MachineConfig {
    let node = &mut machine.node;
    if node.runtime.is_some() || host_network::is_separate() {
        return machine;
    }

    match (node.runtime_selection, LastRuntime::read(&machine.data_dir)) {
        (RuntimeSelection::Configured, Some(LastRuntime::Known(runtime)))
        | (RuntimeSelection::Auto, Some(LastRuntime::Known(runtime @ Runtime::Cri(_)))) => {
            node.runtime = Some(runtime);
        }
        (RuntimeSelection::Configured, Some(LastRuntime::Rootless)) => {
            node.runtime_selection = RuntimeSelection::Rootless;
        }
        _ => {}
    }
    machine
}

/// Fails if, after [`apply`], a start would still change the runtime without being asked to.
pub(crate) fn check(machine: &MachineConfig) -> Result<(), Failure> {
    let is_default = machine.node.runtime.is_none() && !host_network::is_separate();
    let dir = &machine.data_dir;
    if is_default && host::is_root() && LastRuntime::read(dir) == Some(LastRuntime::Rootless) {
        let dir = dir.display();
        return Err(format!(
            "the pods of {dir} run rootless: start it as its owner, or change that with --runtime embedded"
        )
        .into());
    }
    check_is_known(machine)
}

/// Fails if neither the configuration nor the directory says where the pods are.
pub(crate) fn check_is_known(machine: &MachineConfig) -> Result<(), Failure> {
    if machine.node.runtime.is_some() || LastRuntime::read(&machine.data_dir) != Some(LastRuntime::UnknownCri)
    {
        return Ok(());
    }
    Err("this machine's pods are not in the embedded runtime: pass the --runtime that it ran with".into())
}

/// Records the runtime. Called once it has opened, so that a mistyped one is not remembered.
pub(crate) fn save(dir: &Path, runtime: &Runtime) -> Result<(), Failure> {
    let runtime = match runtime {
        Runtime::Cri(socket) => Runtime::Cri(std::path::absolute(socket)?),
        runtime => runtime.clone(),
    };
    let name = if host_network::is_separate() { ROOTLESS.to_owned() } else { runtime.to_string() };
    let leftover_pods = if runtime == Runtime::Fake { real_pods(dir) } else { BTreeSet::new() };

    let mut previous = None;
    let saved = DataDirRecord::update(dir, |record| {
        previous = record.runtime.replace(name);
        if !leftover_pods.is_subset(&record.leftover_pods) {
            record.leftover_pods = leftover_pods;
        }
    });
    // A record without a runtime misleads no later start, and so may stay as it is on a full disk.
    saved.or_else(|error| if previous.is_none() && is_disk_full(&error) { Ok(()) } else { Err(error) })
}

/// Returns the pods and sandboxes that have files, which simulated ones never do.
fn real_pods(dir: &Path) -> BTreeSet<String> {
    ["sandboxes", "kubelet/pods"].into_iter().flat_map(|name| generated_names(dir, name)).collect()
}

#[cfg(test)]
mod tests {
    use kube_cluster_programs::data_dir::DataDir;

    use super::*;
    use crate::host::rootless;

    #[test]
    fn recorded_runtime_changes_only_on_request() {
        use RuntimeSelection::{Auto, Configured};
        for (recorded, requested, selection, expected) in [
            ("rootless", None, Configured, "rootless"),
            ("rootless", Some(Runtime::Fake), Configured, "fake"),
            ("embedded", None, Configured, "embedded"),
            ("fake", None, Configured, "fake"),
            ("fake", None, Auto, "auto"),
            ("cri=/a", None, Configured, "cri=/a"),
            ("cri=/a", None, Auto, "cri=/a"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            DataDir::inspect(dir.path()).unwrap().claim().unwrap();
            DataDirRecord::update(dir.path(), |record| record.runtime = Some(recorded.into())).unwrap();

            let mut machine = MachineConfig::new(dir.path());
            machine.node.runtime = requested;
            machine.node.runtime_selection = selection;
            let machine = apply(machine);
            assert_eq!(rootless::runtime_name(&machine), expected);
        }
    }

    #[test]
    fn runtime_of_earlier_release_is_read_from_content() {
        let uid = "0".repeat(32);
        let embedded =
            if host::is_root() { LastRuntime::Known(Runtime::Embedded) } else { LastRuntime::Rootless };
        for (entries, expected) in [
            ("store pki".to_owned(), None),
            ("images.json".to_owned(), Some(embedded)),
            ("images.json rootless/holder.json".to_owned(), Some(LastRuntime::Rootless)),
            (format!("logs/a_b_{uid} kubelet/pods/{uid}"), Some(LastRuntime::UnknownCri)),
            (format!("logs/a_b_{uid} kubelet/pods"), Some(LastRuntime::UnknownCri)),
            (format!("logs/a_b_{uid}"), Some(LastRuntime::Known(Runtime::Fake))),
        ] {
            let dir = tempfile::tempdir().unwrap();
            entries.split(' ').for_each(|entry| std::fs::create_dir_all(dir.path().join(entry)).unwrap());
            assert_eq!(LastRuntime::read(dir.path()), expected, "{entries}");
        }
    }

    #[test]
    fn recorded_simulation_yields_to_real_pods_of_earlier_release() {
        let dir = tempfile::tempdir().unwrap();
        let is_simulated = || LastRuntime::read(dir.path()).unwrap().is_simulated();

        DataDir::inspect(dir.path()).unwrap().claim().unwrap();
        save(dir.path(), &Runtime::Fake).unwrap();

        std::fs::write(dir.path().join("images.json"), "").unwrap();
        std::fs::create_dir_all(dir.path().join("sandboxes").join("0".repeat(64))).unwrap();
        assert!(!is_simulated());

        save(dir.path(), &Runtime::Fake).unwrap();
        assert!(is_simulated(), "it was requested again");
    }
}
