//! Exposes the built-in pod network to a container runtime as a CNI plugin: a script `kube-pods` that runs this
//! binary, and a conflist that references it.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::about;
use kube_cluster_programs::node_role::cni;
use kube_cluster_programs::node_role::{CniOptions, pod_network};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{json_file, kubeconfig, shell};
use kube_node::adapter::cni::{conflist, run_plugin};
use kube_node::internal::RuntimeDirs;
use kube_node::internal::network::mesh::Mode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::directory::readable_entries;
use super::pod_network::{INSTALL_RECORD_FILE, PodNetworkSpec};

const PLUGIN_NAME: &str = "kube-pods";
/// The name of the conflist. Runtimes use the first file in sort order, so any other network's configuration
/// takes precedence.
const CONFLIST: &str = "99-kube-pods.conflist";

/// A CNI `DEL` may succeed while this process is down, because the pod network releases the IPs of missing veth pairs
/// at its next start.
const DEL_WITHOUT_SERVER: &str = "delWithoutServer";
const MAX_CONFIG_BYTES: u64 = 1 << 20;
/// The container engines that keep their own networks in the same directory.
const OTHER_ENGINES: [&str; 2] = ["podman", "nerdctl"];

pub(crate) const SOCKET: &str = "network/cni.sock";

/// The paths of the conflist and the plugin, which are installed outside the data directory.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct CniPluginFiles {
    conflist: PathBuf,
    /// The plugin's script. The name is in the stored record, from releases that installed a symlink.
    link: PathBuf,
}

impl CniPluginFiles {
    fn new(conf_dir: &Path, bin_dir: &Path) -> Self {
        Self { conflist: conf_dir.join(CONFLIST), link: bin_dir.join(PLUGIN_NAME) }
    }
}

/// Runs the CNI plugin if this process was invoked by its script, or by the symlink of an earlier release.
pub(crate) fn maybe_run() -> Option<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().collect();
    let socket = match arguments.as_slice() {
        [_, name, socket] if name == PLUGIN_NAME => Some(PathBuf::from(socket)),
        [program, ..] if Path::new(program).ends_with(PLUGIN_NAME) => None,
        _ => return None,
    };

    // Multus passes on only the keys that it knows, except in `ADD`.
    let mut config: Value =
        serde_json::from_reader(io::stdin().lock().take(MAX_CONFIG_BYTES)).unwrap_or_default();
    if let Some(socket) = socket
        && let Some(fields) = config.as_object_mut()
    {
        fields.entry("socket").or_insert(socket.to_string_lossy().into());
        fields.entry(DEL_WITHOUT_SERVER).or_insert(true.into());
    }

    // `std::env::vars` would panic at a variable that is not UTF-8.
    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Some(run_plugin(env, config.to_string().as_bytes(), io::stdout().lock()))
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

    let network = pod_network(&spec.node.data_dir, &[], None)?;
    if let Some(files) = desired_files(spec, &dirs) {
        if !dirs.bin_dirs.iter().any(|dir| dir.join("loopback").exists()) {
            let missing = files.link.with_file_name("loopback");
            progress
                .say(&format!("  containerd also needs {}, of the CNI reference plugins", missing.display()));
        }

        return install(spec, &files)
            .map_err(|error| format!("install the CNI plugin: {error} (--cni skips that)").into());
    }

    if spec.is_cni_plugin_installed() && !network.has_pods().await {
        uninstall(&spec.node.data_dir)?;
        network.cleanup().await?;
    }
    Ok(())
}

fn desired_files(spec: &PodNetworkSpec, dirs: &RuntimeDirs) -> Option<CniPluginFiles> {
    let conf_dir = dirs.conf_dir.as_ref()?;
    let bin_dir = dirs.bin_dirs.first()?;

    let has_other = dirs.has_template || other_configs(conf_dir).next().is_some();
    let is_replaced = spec.cni.is_on() || spec.mode == Mode::None || has_other;
    if is_replaced && !spec.cni.is_chaining() {
        tracing::debug!("not installing the CNI plugin, because pods use another network");
        return None;
    }
    Some(CniPluginFiles::new(conf_dir, bin_dir))
}

/// Installs the CNI plugin where the embedded runtime looks for it.
pub(crate) fn install_for_embedded(spec: &PodNetworkSpec) -> Result<(), Failure> {
    let config = cni::config(&spec.cni, &spec.node.data_dir);
    let files = CniPluginFiles::new(&config.conf_dir, config.bin_dirs.first().ok_or("no --cni-bin-dir")?);
    install(spec, &files).map_err(|error| format!("install the CNI plugin: {error}").into())
}

/// Returns the configurations that an administrator may expect pods to use.
pub(crate) fn unused_configs(spec: &PodNetworkSpec) -> Vec<PathBuf> {
    let conf_dir = cni::config(&spec.cni, &spec.node.data_dir).conf_dir;
    let mut files: Vec<_> = other_configs(&conf_dir).filter(|file| !is_of_other_engine(file)).collect();
    files.sort();
    files
}

fn is_of_other_engine(config: &Path) -> bool {
    let name = config.file_name().unwrap_or_default().to_string_lossy();
    OTHER_ENGINES.iter().any(|engine| name.contains(engine))
}

/// Returns the CNI configurations in `conf_dir`, except ours.
fn other_configs(conf_dir: &Path) -> impl Iterator<Item = PathBuf> {
    readable_entries(conf_dir)
        .map(|entry| entry.path())
        .filter(|path| is_cni_config(path) && !path.ends_with(CONFLIST))
}

fn is_cni_config(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "conflist" || end == "conf" || end == "json")
}

/// Returns the conflist, with the plugins that others have added to the `installed` one.
fn conflist_text(data_dir: &Path, flags: &CniOptions, installed: &str) -> String {
    let mut list = conflist(PLUGIN_NAME, &data_dir.join(SOCKET));
    if flags.is_chaining()
        && let Some(versions) = list["cniVersions"].as_array_mut()
    {
        // A chain runs with one version, and older plugins fail at the `STATUS` of this one.
        versions.retain(|version| version != "1.1.0");
    }

    let mut own = list["plugins"][0].take();
    own[DEL_WITHOUT_SERVER] = true.into();
    own["capabilities"]["bandwidth"] = false.into();

    let mut plugins = vec![own];
    let installed: Value = serde_json::from_str(installed).unwrap_or_default();
    if let Some(chained) = installed["plugins"].as_array() {
        plugins.extend(chained.iter().filter(|plugin| plugin["type"] != PLUGIN_NAME).cloned());
    }

    list["plugins"] = plugins.into();
    format!("{list:#}\n")
}

fn install(spec: &PodNetworkSpec, files: &CniPluginFiles) -> Result<(), Failure> {
    let data_dir = &spec.node.data_dir;

    // The record is written before the files, so that `uninstall` also finds those of an interrupted installation.
    let path = data_dir.join(INSTALL_RECORD_FILE);
    if json_file::read::<CniPluginFiles>(&path)?.is_some_and(|earlier| earlier != *files) {
        uninstall(data_dir)?;
    }
    json_file::write(&path, files)?;

    let installed = fs::read_to_string(&files.conflist).unwrap_or_default();
    let text = conflist_text(data_dir, &spec.cni, &installed);

    create_parent(&files.link)?;
    create_parent(&files.conflist)?;

    install_script(&files.link, data_dir).map_err(|error| about(files.link.display(), &error))?;
    if installed != text {
        kubeconfig::replace(&files.conflist, &text)
            .map_err(|error| about(files.conflist.display(), &error))?;
    }
    Ok(())
}

fn create_parent(file: &Path) -> io::Result<()> {
    let Some(dir) = file.parent() else { return Ok(()) };
    fs::create_dir_all(dir).map_err(|error| about(dir.display(), &error))
}

/// Installs the plugin as a script that runs this binary.
///
/// A symlink would dangle in the containers of agents that look for the plugin, as Multus does.
fn install_script(file: &Path, data_dir: &Path) -> io::Result<()> {
    let executable = shell::quote(super::executable::path());
    let script =
        format!("#!/bin/sh\nexec {executable} {PLUGIN_NAME} {}\n", shell::quote(&data_dir.join(SOCKET)));
    if !file.is_symlink() && fs::read(file).is_ok_and(|installed| installed == script.as_bytes()) {
        return Ok(());
    }

    let staged = file.with_extension("new");
    fs::write(&staged, script)?;
    fs::set_permissions(&staged, Permissions::from_mode(0o755))?;
    fs::rename(staged, file)
}

/// Removes the installed conflist and plugin, even if an earlier process installed them.
pub(crate) fn uninstall(data_dir: &Path) -> Result<(), Failure> {
    let path = data_dir.join(INSTALL_RECORD_FILE);
    let Some(CniPluginFiles { conflist, link }) = json_file::read(&path)? else { return Ok(()) };
    for file in [conflist, link] {
        remove_if_exists(&file).map_err(|error| format!("remove {}: {error}", file.display()))?;
    }
    json_file::remove(&path)
}

fn remove_if_exists(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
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
            |machine: &mut MachineConfig| machine.cluster.pod_network = Some(Mode::None),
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

        let chaining = MachineConfig::example(|machine| machine.node.cni.cni_chaining = Some(true));
        assert!(should_install(&chaining, &dirs));
    }

    #[test]
    fn cni_conflist_keeps_chained_plugins() {
        let mut flags = CniOptions::default();
        flags.cni_chaining = Some(true);

        let mut installed: Value = serde_json::from_str(&conflist_text("/old".as_ref(), &flags, "")).unwrap();
        installed["plugins"].as_array_mut().unwrap().push(serde_json::json!({"type": "istio-cni"}));

        let text = conflist_text("/new".as_ref(), &flags, &installed.to_string());
        let plugins = &serde_json::from_str::<Value>(&text).unwrap()["plugins"];
        assert_eq!(plugins[0]["socket"], "/new/network/cni.sock");
        assert_eq!(plugins[1]["type"], "istio-cni");
        assert!(text.contains("1.0.0") && !text.contains("1.1.0"), "{text}");
        assert_eq!(conflist_text("/new".as_ref(), &flags, &text), text);
    }
}
