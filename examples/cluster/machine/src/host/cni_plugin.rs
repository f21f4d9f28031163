//! Exposes the built-in pod network to a CRI runtime as a CNI plugin: a `kube-pods` symlink to this binary,
//! and a conflist that references it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use kube_cluster_compose::Failure;
use kube_cluster_programs::node_role::pod_network;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{json_file, kubeconfig};
use kube_node::adapter::cni::{RuntimeDirs, conflist, run_plugin};
use kube_node::network::mesh::Mode;
use serde::{Deserialize, Serialize};

use super::pod_network::{INSTALL_RECORD_FILE, PodNetworkSpec};

const PLUGIN_NAME: &str = "kube-pods";
/// The name of the conflist. Runtimes use the first file in sort order, so any other network's configuration
/// takes precedence.
const CONFLIST: &str = "99-kube-pods.conflist";

pub(crate) const SOCKET: &str = "network/cni.sock";

/// The paths of the conflist and the plugin symlink, which are installed outside the data directory.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct CniPluginFiles {
    conflist: PathBuf,
    link: PathBuf,
}

/// Runs the CNI plugin if this process was invoked under the plugin's name.
pub(crate) fn maybe_run() -> Option<ExitCode> {
    (Path::new(&std::env::args_os().next()?).file_name()? == PLUGIN_NAME).then(|| {
        let env = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        run_plugin(env, io::stdin().lock(), io::stdout().lock())
    })
}

/// Installs the CNI plugin for the runtime at `socket`, unless another network is configured or expected. In
/// that case, uninstalls the plugin once no pod uses it.
pub(crate) async fn reconcile(
    spec: &PodNetworkSpec,
    socket: &Path,
    progress: &Progress,
) -> Result<(), Failure> {
    let mut dirs = RuntimeDirs::query(socket).await?;
    dirs.conf_dir = spec.cni.cni_conf_dir.clone().or(dirs.conf_dir);
    dirs.bin_dirs.splice(..0, spec.cni.cni_bin_dir.iter().cloned());

    let network = pod_network(&spec.node.data_dir, &[])?;
    if let Some(files) = desired_files(spec, &dirs) {
        if !dirs.bin_dirs.iter().any(|dir| dir.join("loopback").exists()) {
            let missing = files.link.with_file_name("loopback");
            progress
                .say(&format!("  containerd also needs {}, of the CNI reference plugins", missing.display()));
        }

        return install(&spec.node.data_dir, &files)
            .map_err(|error| format!("install the CNI plugin: {error} (--cni skips that)").into());
    }

    if spec.is_cni_plugin_installed() && !network.has_pods().await {
        uninstall(&spec.node.data_dir)?;
        network.cleanup().await?;
    }
    Ok(())
}

fn desired_files(spec: &PodNetworkSpec, dirs: &RuntimeDirs) -> Option<CniPluginFiles> {
    let (conf_dir, bin_dir) = dirs.conf_dir.as_ref().zip(dirs.bin_dirs.first())?;
    let is_other = |path: PathBuf| {
        !path.ends_with(CONFLIST)
            && path.extension().is_some_and(|extension| {
                extension == "conflist" || extension == "conf" || extension == "json"
            })
    };

    let has_other =
        fs::read_dir(conf_dir).into_iter().flatten().flatten().any(|entry| is_other(entry.path()));

    let should_install = !(spec.cni.is_on() || spec.mode == Mode::None || dirs.has_template || has_other);
    should_install
        .then(|| CniPluginFiles { conflist: conf_dir.join(CONFLIST), link: bin_dir.join(PLUGIN_NAME) })
}

fn install(data_dir: &Path, files: &CniPluginFiles) -> Result<(), Failure> {
    let path = data_dir.join(INSTALL_RECORD_FILE);
    if json_file::read::<CniPluginFiles>(&path)?.is_some_and(|earlier| earlier != *files) {
        uninstall(data_dir)?;
    }
    json_file::write(&path, files)?;

    let mut list = conflist(PLUGIN_NAME, &data_dir.join(SOCKET));
    // A CNI `DEL` may succeed while this process is down, because the pod network releases the IPs of missing
    // veth pairs at its next start.
    list["plugins"][0]["delWithoutServer"] = true.into();
    list["plugins"][0]["capabilities"]["bandwidth"] = false.into();
    let executable = super::executable::path().to_owned();
    let text = format!("{list:#}\n");

    let with_path = |file: &Path, error: io::Error| format!("{}: {error}", file.display());
    for dir in [&files.link, &files.conflist].into_iter().filter_map(|file| file.parent()) {
        fs::create_dir_all(dir).map_err(|error| with_path(dir, error))?;
    }

    if fs::read_link(&files.link).ok().as_ref() != Some(&executable) {
        remove_if_exists(&files.link)
            .and_then(|()| std::os::unix::fs::symlink(&executable, &files.link))
            .map_err(|error| with_path(&files.link, error))?;
    }

    if fs::read_to_string(&files.conflist).ok().as_ref() != Some(&text) {
        kubeconfig::replace(&files.conflist, &text).map_err(|error| with_path(&files.conflist, error))?;
    }
    Ok(())
}

/// Removes the installed conflist and symlink, even if an earlier process installed them.
pub(crate) fn uninstall(data_dir: &Path) -> Result<(), Failure> {
    let path = data_dir.join(INSTALL_RECORD_FILE);
    let Some(CniPluginFiles { conflist, link }) = json_file::read(&path)? else { return Ok(()) };
    for file in [conflist, link] {
        remove_if_exists(&file).map_err(|error| format!("remove {}: {error}", file.display()))?;
    }
    json_file::remove(&path)
}

fn remove_if_exists(file: &Path) -> io::Result<()> {
    fs::remove_file(file)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MachineConfig;

    #[test]
    fn cni_plugin_is_installed_only_without_other_network() {
        let dir = tempfile::tempdir().unwrap();
        let [default_config, cni, external] = [
            |_: &mut MachineConfig| {},
            |machine: &mut MachineConfig| machine.node.cni.cni = Some(true),
            |machine: &mut MachineConfig| machine.cluster.pod_network = Mode::None,
        ]
        .map(|change: fn(&mut MachineConfig)| MachineConfig::example(change));
        let should_install = |machine: &MachineConfig, dirs: &RuntimeDirs| {
            desired_files(&PodNetworkSpec::detect(machine), dirs).is_some()
        };
        let mut dirs = RuntimeDirs::default();
        assert!(!should_install(&default_config, &dirs), "the runtime does not say where");
        dirs.conf_dir = Some(dir.path().into());
        dirs.bin_dirs = vec!["/bin".into()];
        fs::write(dir.path().join(CONFLIST), "").unwrap();
        assert!(should_install(&default_config, &dirs));
        assert!(!should_install(&cni, &dirs) && !should_install(&external, &dirs));
        let mut templated = dirs.clone();
        templated.has_template = true;
        assert!(!should_install(&default_config, &templated));
        fs::write(dir.path().join("10-other.conf"), "").unwrap();
        assert!(!should_install(&default_config, &dirs));
    }
}
