//! The built-in pod network as the CNI plugin of a CRI runtime: this program under the name `kube-pods`, and a configuration that names it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

use kube_cluster_compose::Failure;
use kube_cluster_programs::node_role::pod_network;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{json_file, kubeconfig};
use kube_node::adapter::cni::{RuntimeDirs, conflist, run_plugin};
use kube_node::network::mesh::Mode;
use serde::{Deserialize, Serialize};

use crate::MachineConfig;

const NAME: &str = "kube-pods";
/// Runtimes take the first file, so any other network's wins.
const CONFLIST: &str = "99-kube-pods.conflist";
/// In the data folder.
const RECORD: &str = "network/cni-plugin.json";
pub(super) const SOCKET: &str = "network/cni.sock";

/// The two files outside the data folder.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Installed {
    conflist: PathBuf,
    link: PathBuf,
}

/// Runs the plugin, if this process was started as it.
pub(super) fn maybe_run() -> Option<ExitCode> {
    (Path::new(&std::env::args_os().next()?).file_name()? == NAME).then(|| {
        let env = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        run_plugin(env, io::stdin().lock(), io::stdout().lock())
    })
}

pub(super) fn is_installed(machine: &MachineConfig) -> bool {
    machine.data_dir.join(RECORD).exists()
}

/// Installs the plugin for the runtime at `socket`, unless that has another network or is to get one. Pods that are on ours keep it.
pub(super) async fn settle(
    machine: &MachineConfig,
    socket: &Path,
    progress: &Progress,
) -> Result<(), Failure> {
    let mut dirs = RuntimeDirs::ask(socket).await?;
    dirs.conf_dir = machine.node.cni.cni_conf_dir.clone().or(dirs.conf_dir);
    dirs.bin_dirs.splice(..0, machine.node.cni.cni_bin_dir.iter().cloned());
    let network = pod_network(&machine.data_dir, &[])?;
    if let Some(files) = wanted(machine, &dirs) {
        if !dirs.bin_dirs.iter().any(|dir| dir.join("loopback").exists()) {
            let missing = files.link.with_file_name("loopback");
            progress
                .say(&format!("  containerd also needs {}, of the CNI reference plugins", missing.display()));
        }
        return install(machine, &files)
            .map_err(|error| format!("install the CNI plugin: {error} (--cni skips that)").into());
    }
    if is_installed(machine) && !network.has_pods().await {
        uninstall(machine)?;
        network.cleanup().await?;
    }
    Ok(())
}

fn wanted(machine: &MachineConfig, dirs: &RuntimeDirs) -> Option<Installed> {
    let (conf_dir, bin_dir) = dirs.conf_dir.as_ref().zip(dirs.bin_dirs.first())?;
    let is_other = |path: PathBuf| {
        !path.ends_with(CONFLIST)
            && path.extension().is_some_and(|end| end == "conflist" || end == "conf" || end == "json")
    };
    let has_other =
        fs::read_dir(conf_dir).into_iter().flatten().flatten().any(|entry| is_other(entry.path()));
    let is_ours = !(machine.node.cni.is_on()
        || machine.cluster.pod_network == Mode::None
        || dirs.has_template
        || has_other);
    is_ours.then(|| Installed { conflist: conf_dir.join(CONFLIST), link: bin_dir.join(NAME) })
}

fn install(machine: &MachineConfig, files: &Installed) -> Result<(), Failure> {
    let path = machine.data_dir.join(RECORD);
    if json_file::read::<Installed>(&path)?.is_some_and(|earlier| earlier != *files) {
        uninstall(machine)?;
    }
    json_file::write(&path, files)?;
    let mut list = conflist(NAME, &machine.data_dir.join(SOCKET));
    // The network releases the address of a veth pair that is gone at its next start.
    list["plugins"][0]["delWithoutServer"] = true.into();
    list["plugins"][0]["capabilities"]["bandwidth"] = false.into();
    let (program, text) = (std::env::current_exe()?, format!("{list:#}\n"));
    let at = |file: &Path, error: io::Error| format!("{}: {error}", file.display());
    for dir in [&files.link, &files.conflist].into_iter().filter_map(|file| file.parent()) {
        fs::create_dir_all(dir).map_err(|error| at(dir, error))?;
    }
    if fs::read_link(&files.link).ok().as_ref() != Some(&program) {
        remove(&files.link)
            .and_then(|()| std::os::unix::fs::symlink(&program, &files.link))
            .map_err(|error| at(&files.link, error))?;
    }
    if fs::read_to_string(&files.conflist).ok().as_ref() != Some(&text) {
        kubeconfig::replace(&files.conflist, &text).map_err(|error| at(&files.conflist, error))?;
    }
    Ok(())
}

/// Removes what was installed, by an earlier process too.
pub(super) fn uninstall(machine: &MachineConfig) -> Result<(), Failure> {
    let path = machine.data_dir.join(RECORD);
    let Some(Installed { conflist, link }) = json_file::read(&path)? else { return Ok(()) };
    for file in [conflist, link] {
        remove(&file).map_err(|error| format!("remove {}: {error}", file.display()))?;
    }
    json_file::remove(&path)
}

fn remove(file: &Path) -> io::Result<()> {
    fs::remove_file(file)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn it_is_installed_only_where_no_other_network_is_expected() {
        let dir = tempfile::tempdir().unwrap();
        let [usual, cni, external] = [
            |_: &mut MachineConfig| {},
            |machine: &mut MachineConfig| machine.node.cni.cni = Some(true),
            |machine: &mut MachineConfig| machine.cluster.pod_network = Mode::None,
        ]
        .map(|change: fn(&mut MachineConfig)| MachineConfig::example(change));
        let is_wanted = |machine: &MachineConfig, dirs: &RuntimeDirs| wanted(machine, dirs).is_some();
        let mut dirs = RuntimeDirs::default();
        assert!(!is_wanted(&usual, &dirs), "the runtime does not say where");
        (dirs.conf_dir, dirs.bin_dirs) = (Some(dir.path().into()), vec!["/bin".into()]);
        fs::write(dir.path().join(CONFLIST), "").unwrap();
        assert!(is_wanted(&usual, &dirs));
        assert!(!is_wanted(&cni, &dirs) && !is_wanted(&external, &dirs));
        let mut templated = dirs.clone();
        templated.has_template = true;
        assert!(!is_wanted(&usual, &templated));
        fs::write(dir.path().join("10-other.conf"), "").unwrap();
        assert!(!is_wanted(&usual, &dirs));
    }
}
