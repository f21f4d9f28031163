//! Applies configured flags to a static pod manifest that may have manual edits. An annotation records what
//! was added, so that a later start can revert it. Does no I/O.
//!
//! The manifest is edited as JSON, because a typed `Pod` would drop the fields that it does not know.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use kube_cluster_compose::{Failure, store};
use kube_cluster_programs::logging::LogFlags;
use kube_cluster_programs::role_arguments::{API_SERVER, CONTROLLER_MANAGER, ComponentFlagSet, SCHEDULER};
use kube_cluster_programs::{demo_image, role_arguments as role};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Role;
use crate::resolve::specs::{ControlPlaneArguments, MetricsSpec};

pub(super) const PROBES: [&str; 3] = ["livenessProbe", "readinessProbe", "startupProbe"];
const ANNOTATION: &str = "cluster.local/options";
/// The name prefix of the volumes that a patch adds.
pub(super) const VOLUME_PREFIX: &str = "option-";
/// The mount point of the PKI and the kubeconfigs in a control plane container.
const KUBERNETES_DIR: &str = "/etc/kubernetes";

/// The flags and mounts to add to one component's manifest.
#[derive(Clone, Debug)]
pub(crate) struct ManifestPatch {
    role: Role,
    arguments: Vec<String>,
    /// The host paths to mount, each with whether it is writable.
    mounts: BTreeMap<PathBuf, bool>,
}

/// The annotation's value: the flags that a patch added, and the flags that those replaced.
#[derive(Default, Serialize, Deserialize)]
struct AppliedPatch {
    added: Vec<String>,
    displaced: Vec<String>,
}

/// Builds the patch of each control plane component.
pub(crate) fn manifest_patches(arguments: &ControlPlaneArguments) -> Vec<ManifestPatch> {
    let options = &arguments.roles;
    let mut api_server = arguments.api_server_arguments(&Path::new(KUBERNETES_DIR).join("pki"));
    api_server.push("--wait-for-etcd".to_owned());

    let mut etcd = vec![
        format!("--quota-reserve-bytes={}", store::RESERVE_BYTES),
        format!("--quota-reserve-prefixes={}", store::RESERVE_PREFIXES.join(",")),
    ];
    if let Some(bytes) = options.store_quota {
        etcd.push(format!("--quota-backend-bytes={bytes}"));
    }

    let mut patches = vec![
        ManifestPatch { role: Role::Etcd, arguments: etcd, mounts: BTreeMap::new() },
        ManifestPatch::new(Role::ApiServer, &API_SERVER, api_server, &options.kube_apiserver_arg),
        ManifestPatch::new(
            Role::ControllerManager,
            &CONTROLLER_MANAGER,
            options.kube_controller_manager_arg.clone(),
            &options.kube_controller_manager_arg,
        ),
        ManifestPatch::new(
            Role::Scheduler,
            &SCHEDULER,
            options.kube_scheduler_arg.clone(),
            &options.kube_scheduler_arg,
        ),
    ];

    let metrics = MetricsSpec::new(options);
    let log = LogFlags::active().unwrap_or_default();
    for patch in &mut patches {
        patch.add_metrics_address(&metrics);
        patch.arguments.extend(log.arguments_for(patch.role.name()));
    }
    patches
}

impl ManifestPatch {
    /// Builds a patch that adds `arguments`, and mounts the files that `host_arguments` name.
    fn new(
        role: Role,
        flags: &ComponentFlagSet,
        mut arguments: Vec<String>,
        host_arguments: &[String],
    ) -> Self {
        let mut mounts = BTreeMap::new();
        for argument in host_arguments {
            let Some(file) = flags.file(argument) else { continue };

            let is_writable = mounts.entry(mount_point(file).to_owned()).or_insert(false);
            if role::name(argument) == "audit-log-path" {
                *is_writable = true;
            }
        }

        arguments.retain(|argument| !argument.is_empty());
        Self { role, arguments, mounts }
    }

    /// Whether the patch replaces this flag of the component.
    pub(super) fn overrides(&self, component: Role, flag: &str) -> bool {
        self.role == component && role::overrides(&self.arguments, flag)
    }

    /// Adds the flag for the component's metrics address, unless that is the default or the user has set the flag.
    fn add_metrics_address(&mut self, metrics: &MetricsSpec) {
        let argument = match self.role {
            Role::Etcd => metrics.etcd.map(|address| format!("--listen-metrics-urls=http://{address}")),
            Role::ApiServer => None,
            Role::ControllerManager => bind_address_argument(metrics.controller_manager),
            Role::Scheduler => bind_address_argument(metrics.scheduler),
        };

        if let Some(argument) = argument
            && !role::overrides(&self.arguments, &argument)
        {
            self.arguments.push(argument);
        }
    }

    fn apply(&self, pod: &mut Value, earlier: AppliedPatch) -> Result<(), Failure> {
        let container = &mut pod["spec"]["containers"][0];

        // Revert the earlier patch first, so that a flag that is not overridden any more gets its old value back.
        let mut command: Vec<String> = serde_json::from_value(container["command"].take())?;
        command.retain(|word| !earlier.added.contains(word));
        command.extend(earlier.displaced);

        let (displaced, mut command): (Vec<_>, Vec<_>) =
            command.into_iter().partition(|word| role::overrides(&self.arguments, word));
        command.extend_from_slice(&self.arguments);
        container["command"] = json!(command);

        // The probes follow the bind address, unless the user has pointed them elsewhere.
        for probe in PROBES {
            if let Some(host) = container.pointer_mut(&format!("/{probe}/httpGet/host"))
                && *host == probe_host(&earlier.added)
            {
                *host = probe_host(&self.arguments);
            }
        }

        // Add an unlimited startup probe, so that the API server waits while etcd has no quorum instead of
        // entering CrashLoopBackOff.
        if self.role == Role::ApiServer
            && container["startupProbe"].is_null()
            && container["livenessProbe"].is_object()
        {
            container["startupProbe"] = container["livenessProbe"].clone();
            container["startupProbe"]["periodSeconds"] = json!(1);
            container["startupProbe"]["failureThreshold"] = json!(i32::MAX);
        }

        self.replace_entries(
            &mut container["volumeMounts"],
            |path, is_writable| json!({"mountPath": path, "readOnly": !is_writable}),
        );
        self.replace_entries(&mut pod["spec"]["volumes"], |path, _| json!({"hostPath": {"path": path}}));

        let applied = AppliedPatch { added: self.arguments.clone(), displaced };
        pod["metadata"]["annotations"][ANNOTATION] = serde_json::to_string(&applied)?.into();
        Ok(())
    }

    /// Replaces the entries that an earlier patch added to `list` with one entry per mount.
    fn replace_entries(&self, list: &mut Value, new_entry: impl Fn(&Path, bool) -> Value) {
        let mut entries = list.as_array().cloned().unwrap_or_default();
        entries.retain(|entry| !entry["name"].as_str().unwrap_or_default().starts_with(VOLUME_PREFIX));

        for (index, (path, is_writable)) in self.mounts.iter().enumerate() {
            let mut entry = new_entry(path, *is_writable);
            entry["name"] = format!("{VOLUME_PREFIX}{index}").into();
            entries.push(entry);
        }
        *list = Value::Array(entries);
    }
}

/// Returns the path to mount for a file argument. That is its directory, so that the file can be replaced or rotated
/// and can refer to its siblings. It is only the file if the directory would hide too much of the container.
fn mount_point(file: &Path) -> &Path {
    let Some(parent) = file.parent() else { return file };

    // The root counts as a component, so `/etc` has two.
    let is_top_level = parent.components().count() <= 2;
    if is_top_level || parent.starts_with(KUBERNETES_DIR) { file } else { parent }
}

/// Returns the `--bind-address` flag for `ip`, unless the generated manifest has that address already.
fn bind_address_argument(ip: IpAddr) -> Option<String> {
    if ip == Ipv4Addr::LOCALHOST { None } else { Some(format!("--bind-address={ip}")) }
}

/// Returns an address at which a component with these added arguments serves its health checks.
fn probe_host(arguments: &[String]) -> Value {
    let listen_address = arguments.iter().find_map(|argument| {
        argument.strip_prefix("--bind-address=").or(argument.strip_prefix("--listen-metrics-urls=http://"))
    });

    if let Some(text) = listen_address
        && let Ok(address) = role::socket_address(text, 0)
        && !address.ip().is_unspecified()
    {
        return json!(address.ip());
    }
    json!(Ipv4Addr::LOCALHOST)
}

/// Applies the component's patch to its manifest. A manifest that is already patched, is invalid, or uses
/// another image is returned unchanged.
pub(crate) fn patch_manifest(text: String, role: Role, patches: &[ManifestPatch]) -> Result<String, Failure> {
    let Some(patch) = patches.iter().find(|patch| patch.role == role) else { return Ok(text) };
    let Some(mut pod) = parse_managed(&text) else { return Ok(text) };

    let earlier = match pod["metadata"]["annotations"][ANNOTATION].as_str() {
        Some(annotation) => serde_json::from_str(annotation)?,
        None => AppliedPatch::default(),
    };
    if earlier.added == patch.arguments {
        return Ok(text);
    }

    patch.apply(&mut pod, earlier)?;
    Ok(serde_saphyr::to_string(&pod)?)
}

/// Parses a manifest. Returns `None` if it is invalid or uses another image.
pub(super) fn parse_managed(text: &str) -> Option<Value> {
    let pod = kube_api_values::yaml::from_str::<Value>(text).ok()?;
    let has_own_image = pod["spec"]["containers"][0]["image"] == demo_image::ROLES;

    // Callers assign to an annotation by index, which panics on a value of another type.
    let annotations = &pod["metadata"]["annotations"];
    let can_annotate = pod["metadata"].is_object() && (annotations.is_object() || annotations.is_null());

    if has_own_image && can_annotate { Some(pod) } else { None }
}
