//! Keeps a data directory on its container runtime until another one is requested.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDirRecord, generated_names, is_disk_full};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::host;
use kube_shared_transport::host_network;

use super::history::DataDirState;
use crate::config::backends::OpenedRuntime;
use crate::config::{CustomBackends, MachineConfig, RuntimeChoice};

const ROOTLESS: &str = "rootless";
/// Precedes the name of a custom runtime.
const CUSTOM_PREFIX: &str = "custom=";
/// The fake runtime, replaced by a decorator. Its pods have files, but it is still selected as the fake one.
const REPLACED_FAKE: &str = "replaced-fake";
/// The pods have been removed, and any runtime may follow.
const RELEASED: &str = "none";

const CHANGE_HINT: &str = "run that with --clean before changing the runtime";
const UNKNOWN_CRI: &str = "this machine's pods are in another runtime: first run `cluster --clean` with the --runtime that it ran with";

/// The directory's pods are in another runtime than the one that this program would use.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuntimeMismatchError {
    #[error("{}", UNKNOWN_CRI)]
    UnknownCri,
    #[error("the pods of {dir} are in the runtime {runtime}: run this program with --clean first")]
    BuiltIn { dir: PathBuf, runtime: RuntimeChoice },
    #[error(
        "the pods of {dir} are in the custom runtime {name:?}: use the program that has it, or {alternative}"
    )]
    Custom { dir: PathBuf, name: String, alternative: &'static str },
}

/// The runtime that a data directory last ran with.
#[derive(Debug, PartialEq)]
pub(crate) enum LastRuntime {
    Known(RuntimeChoice),
    Rootless,
    /// A CRI runtime, whose socket an earlier release did not record.
    UnknownCri,
    /// A program's own runtime, by the name that it reports.
    Custom(String),
}

impl LastRuntime {
    /// Returns `None` if no node has run in the directory, or none since [`release`].
    pub(crate) fn read(dir: &Path) -> Option<Self> {
        let record = DataDirRecord::read(dir).unwrap_or_default();
        let recorded = match record.runtime.as_deref() {
            Some(ROOTLESS) => Some(Self::Rootless),
            Some(REPLACED_FAKE) => return Some(Self::Known(RuntimeChoice::Fake)),
            Some(RELEASED) => return None,
            Some(text) => match text.strip_prefix(CUSTOM_PREFIX) {
                Some(name) => Some(Self::Custom(name.to_owned())),
                None => text.parse().ok().map(Self::Known),
            },
            None => None,
        };

        let Some(recorded) = recorded else { return Self::infer(dir) };

        // New real pods show that an earlier release, which ignores the record, has run since.
        if recorded.is_simulated() && !real_pods(dir).is_subset(&record.leftover_pods) {
            return Self::infer(dir);
        }
        Some(recorded)
    }

    /// Infers the runtime from the files that it has left, for a directory of an earlier release.
    fn infer(dir: &Path) -> Option<Self> {
        let has = |name| dir.join(name).exists();
        if has("rootless/holder.json") {
            return Some(Self::Rootless);
        }
        if has("network/cni-plugin.json") && generated_names(dir, "sandboxes").is_empty() {
            return Some(Self::UnknownCri);
        }

        // The owner of the embedded runtime's image index shows whether it ran as root.
        if let Ok(index) = dir.join("images.json").metadata() {
            return Some(if index.uid() == 0 {
                Self::Known(RuntimeChoice::Embedded)
            } else {
                Self::Rootless
            });
        }

        let has_run = DataDirState::read(dir).is_ok_and(|state| state.is_ready)
            || !generated_names(dir, "logs").is_empty();
        if has("sandboxes") || !has_run {
            return None;
        }

        // A simulated node writes logs, but has no directory for its pods.
        if has("kubelet/pods") {
            Some(Self::UnknownCri)
        } else if has("logs") && !has("network/host.json") {
            Some(Self::Known(RuntimeChoice::Fake))
        } else {
            None
        }
    }

    pub(crate) fn is_simulated(&self) -> bool {
        *self == Self::Known(RuntimeChoice::Fake)
    }
}

/// Fills in the directory's runtime, unless the configuration names one.
pub(crate) fn apply(mut machine: MachineConfig) -> MachineConfig {
    let is_concrete = machine.node.concrete_runtime().is_some();
    if is_concrete || machine.backends.has_runtime() || host_network::is_separate() {
        return machine;
    }

    let recorded = match LastRuntime::read(&machine.data_dir) {
        Some(LastRuntime::Known(runtime)) => runtime,
        Some(LastRuntime::Rootless) => RuntimeChoice::Rootless,
        // No value of `--runtime` stands for these. `check` refuses to abandon their pods.
        Some(LastRuntime::UnknownCri | LastRuntime::Custom(_)) | None => return machine,
    };

    // `--runtime auto` chooses again, unless the pods are in a CRI runtime.
    let is_auto = machine.node.runtime == Some(RuntimeChoice::Auto);
    let stays_on_cri = is_auto && matches!(recorded, RuntimeChoice::Cri(_));
    if machine.node.runtime.is_none() || stays_on_cri {
        machine.node.runtime = Some(recorded);
    }
    machine
}

/// Fails if, after [`apply`], a start would still change the runtime without being asked to.
pub(crate) fn check(machine: &MachineConfig) -> Result<(), Failure> {
    let is_default = machine.node.concrete_runtime().is_none() && !host_network::is_separate();
    let dir = &machine.data_dir;
    if is_default && host::is_root() && LastRuntime::read(dir) == Some(LastRuntime::Rootless) {
        let dir = dir.display();
        return Err(ErrorKind::WrongRuntime.because(format!(
            "the pods of {dir} run rootless: start it as its owner, or change that with --runtime embedded"
        )));
    }

    check_custom(machine).with_kind(ErrorKind::WrongRuntime)?;
    check_is_known(machine)
}

/// Whether the program has a custom runtime, or the directory's pods are in one.
pub(crate) fn is_custom(machine: &MachineConfig) -> bool {
    machine.backends.has_runtime() || custom_name(&machine.data_dir).is_some()
}

/// Fails if a change to or from a custom runtime would leave pods behind.
pub(crate) fn check_custom(machine: &MachineConfig) -> Result<(), RuntimeMismatchError> {
    let dir = &machine.data_dir;
    if !machine.backends.has_runtime() {
        return check_reaches_pods(dir, &machine.backends, CHANGE_HINT);
    }

    let previous = match LastRuntime::read(dir) {
        Some(LastRuntime::Known(runtime @ RuntimeChoice::Cri(_))) => runtime,
        Some(LastRuntime::Known(_) | LastRuntime::Rootless)
            if !generated_names(dir, "sandboxes").is_empty() =>
        {
            RuntimeChoice::Embedded
        }
        Some(LastRuntime::UnknownCri) => return Err(RuntimeMismatchError::UnknownCri),
        _ => return Ok(()),
    };
    Err(RuntimeMismatchError::BuiltIn { dir: dir.clone(), runtime: previous })
}

/// Fails if the pods are in a custom runtime, and `backends` has none. The error ends with `alternative`.
pub(crate) fn check_reaches_pods(
    dir: &Path,
    backends: &CustomBackends,
    alternative: &'static str,
) -> Result<(), RuntimeMismatchError> {
    match custom_name(dir) {
        Some(name) if !backends.has_runtime() => {
            Err(RuntimeMismatchError::Custom { dir: dir.to_owned(), name, alternative })
        }
        _ => Ok(()),
    }
}

/// Fails if the pods are in a custom runtime of another name.
pub(crate) fn check_custom_name(dir: &Path, name: &str) -> Result<(), RuntimeMismatchError> {
    match custom_name(dir) {
        Some(recorded) if recorded != name => Err(RuntimeMismatchError::Custom {
            dir: dir.to_owned(),
            name: recorded,
            alternative: CHANGE_HINT,
        }),
        _ => Ok(()),
    }
}

/// Fails if neither the configuration nor the directory says where the pods are.
pub(crate) fn check_is_known(machine: &MachineConfig) -> Result<(), Failure> {
    let is_configured = machine.node.concrete_runtime().is_some();
    if is_configured || LastRuntime::read(&machine.data_dir) != Some(LastRuntime::UnknownCri) {
        return Ok(());
    }
    if machine.backends.has_runtime() {
        return Err(ErrorKind::WrongRuntime.because(UNKNOWN_CRI));
    }
    Err(ErrorKind::WrongRuntime
        .because("this machine's pods are not in the embedded runtime: pass the --runtime that it ran with"))
}

/// Records the runtime. Called once it has opened, so that a mistyped one is not remembered.
pub(crate) fn save(dir: &Path, runtime: &RuntimeChoice) -> Result<(), Failure> {
    let runtime = match runtime {
        RuntimeChoice::Cri(socket) => RuntimeChoice::Cri(std::path::absolute(socket)?),
        runtime => runtime.clone(),
    };
    let name = if host_network::is_separate() { ROOTLESS.to_owned() } else { runtime.to_string() };
    let leftover_pods = if runtime == RuntimeChoice::Fake { real_pods(dir) } else { BTreeSet::new() };
    write(dir, name, leftover_pods)
}

/// Like [`save`], for a runtime from the caller's code.
pub(crate) fn save_custom(dir: &Path, opened: &OpenedRuntime) -> Result<(), Failure> {
    if opened.is_simulated {
        return save(dir, &RuntimeChoice::Fake);
    }

    match &opened.name {
        Some(name) => write(dir, format!("{CUSTOM_PREFIX}{name}"), BTreeSet::new()),
        None => write(dir, REPLACED_FAKE.to_owned(), BTreeSet::new()),
    }
}

/// Records that the pods have been removed. A full disk keeps the old record, so that an uninstall can free it.
pub(crate) fn release(dir: &Path) -> Result<(), Failure> {
    match write(dir, RELEASED.to_owned(), BTreeSet::new()) {
        Err(error) if is_disk_full(&error) => Ok(()),
        written => written,
    }
}

fn write(dir: &Path, name: String, leftover_pods: BTreeSet<String>) -> Result<(), Failure> {
    let mut previous = None;
    let saved = DataDirRecord::update(dir, |record| {
        previous = record.runtime.replace(name);
        if !leftover_pods.is_subset(&record.leftover_pods) {
            record.leftover_pods = leftover_pods;
        }
    });

    // A record without a runtime misleads no later start, and so may stay as it is on a full disk.
    match saved {
        Err(error) if previous.is_none() && is_disk_full(&error) => Ok(()),
        saved => saved,
    }
}

fn custom_name(dir: &Path) -> Option<String> {
    match LastRuntime::read(dir)? {
        LastRuntime::Custom(name) => Some(name),
        _ => None,
    }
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
        for (recorded, requested, expected) in [
            ("rootless", None, "rootless"),
            ("rootless", Some(RuntimeChoice::Fake), "fake"),
            ("embedded", None, "embedded"),
            ("fake", None, "fake"),
            ("fake", Some(RuntimeChoice::Auto), "auto"),
            ("cri=/a", None, "cri=/a"),
            ("cri=/a", Some(RuntimeChoice::Auto), "cri=/a"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            DataDir::inspect(dir.path()).unwrap().claim().unwrap();
            DataDirRecord::update(dir.path(), |record| record.runtime = Some(recorded.into())).unwrap();

            let mut machine = MachineConfig::new(dir.path());
            machine.node.runtime = requested;
            let machine = apply(machine);
            assert_eq!(rootless::runtime_name(&machine), expected);
        }
    }

    #[test]
    fn custom_runtime_does_not_start_over_pods_of_built_in_one() {
        for (recorded, has_sandbox, is_allowed) in [
            ("embedded", true, false),
            ("embedded", false, true),
            ("cri=/a", false, false),
            ("fake", false, true),
            (REPLACED_FAKE, false, true),
            (RELEASED, false, true),
            ("custom=vm", true, true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            DataDir::inspect(dir.path()).unwrap().claim().unwrap();
            DataDirRecord::update(dir.path(), |record| record.runtime = Some(recorded.into())).unwrap();
            if has_sandbox {
                std::fs::create_dir_all(dir.path().join("sandboxes").join("0".repeat(64))).unwrap();
            }

            let mut machine = MachineConfig::new(dir.path());
            machine.backends = CustomBackends::default().runtime(|_| std::future::pending());
            assert_eq!(check(&apply(machine)).is_ok(), is_allowed, "{recorded}");
        }
    }

    #[test]
    fn custom_runtime_refuses_unknown_cri_until_released() {
        let dir = tempfile::tempdir().unwrap();
        DataDir::inspect(dir.path()).unwrap().claim().unwrap();
        std::fs::create_dir(dir.path().join("network")).unwrap();
        std::fs::write(dir.path().join("network/cni-plugin.json"), "{}").unwrap();

        let mut machine = MachineConfig::new(dir.path());
        machine.backends = CustomBackends::default().runtime(|_| std::future::pending());
        assert_eq!(check_custom(&machine).unwrap_err().to_string(), UNKNOWN_CRI);
        assert_eq!(check_is_known(&machine).unwrap_err().to_string(), UNKNOWN_CRI);

        release(dir.path()).unwrap();
        check(&machine).unwrap();
    }

    #[test]
    fn runtime_of_earlier_release_is_read_from_content() {
        let uid = "0".repeat(32);
        let embedded =
            if host::is_root() { LastRuntime::Known(RuntimeChoice::Embedded) } else { LastRuntime::Rootless };
        for (entries, expected) in [
            ("store pki".to_owned(), None),
            ("images.json".to_owned(), Some(embedded)),
            ("images.json rootless/holder.json".to_owned(), Some(LastRuntime::Rootless)),
            (format!("logs/a_b_{uid} kubelet/pods/{uid}"), Some(LastRuntime::UnknownCri)),
            (format!("logs/a_b_{uid} kubelet/pods"), Some(LastRuntime::UnknownCri)),
            (format!("logs/a_b_{uid}"), Some(LastRuntime::Known(RuntimeChoice::Fake))),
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
        save(dir.path(), &RuntimeChoice::Fake).unwrap();

        std::fs::write(dir.path().join("images.json"), "").unwrap();
        std::fs::create_dir_all(dir.path().join("sandboxes").join("0".repeat(64))).unwrap();
        assert!(!is_simulated());

        save(dir.path(), &RuntimeChoice::Fake).unwrap();
        assert!(is_simulated(), "it was requested again");
    }
}
