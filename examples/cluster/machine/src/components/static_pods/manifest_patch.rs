//! Applies configured flags to a static pod manifest that may have manual edits. An annotation records what
//! was added, so that a later start can revert it. Does no I/O.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use kube_cluster_compose::{Failure, store};
use kube_cluster_programs::logging::LogFlags;
use kube_cluster_programs::role_arguments::{API_SERVER, CONTROLLER_MANAGER, ComponentFlagSet, SCHEDULER};
use kube_cluster_programs::{demo_image, role_arguments as role};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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
    role: &'static str,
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

pub(crate) fn manifest_patches(arguments: &ControlPlaneArguments) -> Vec<ManifestPatch> {
    let options = &arguments.roles;
    let mut api_server = arguments.api_server_arguments(&Path::new(KUBERNETES_DIR).join("pki"));
    api_server.push("--wait-for-etcd".to_owned());
    let mut etcd = vec![
        format!("--quota-reserve-bytes={}", store::RESERVE_BYTES),
        format!("--quota-reserve-prefixes={}", store::RESERVE_PREFIXES.join(",")),
    ];
    etcd.extend(options.store_quota.map(|bytes| format!("--quota-backend-bytes={bytes}")));

    let mut patches = vec![
        ManifestPatch { role: "etcd", arguments: etcd, mounts: BTreeMap::new() },
        ManifestPatch::new(&API_SERVER, api_server, &options.kube_apiserver_arg),
        ManifestPatch::new(
            &CONTROLLER_MANAGER,
            options.kube_controller_manager_arg.clone(),
            &options.kube_controller_manager_arg,
        ),
        ManifestPatch::new(&SCHEDULER, options.kube_scheduler_arg.clone(), &options.kube_scheduler_arg),
    ];

    let metrics = MetricsSpec::new(options);
    patches.iter_mut().for_each(|patch| patch.add_metrics_address(&metrics));

    let log = LogFlags::active().unwrap_or_default();
    patches.iter_mut().for_each(|patch| patch.arguments.extend(log.arguments_for(patch.role)));
    patches
}

impl ManifestPatch {
    /// Builds a patch that mounts each file argument's parent directory, so that the file can be replaced or
    /// rotated and can refer to its siblings. Mounts only the file if the directory would hide too much of
    /// the container.
    fn new(role: &ComponentFlagSet, mut arguments: Vec<String>, host_arguments: &[String]) -> Self {
        let mut mounts = BTreeMap::new();
        for (argument, file) in
            host_arguments.iter().filter_map(|argument| Some((argument, role.file(argument)?)))
        {
            let directory = file
                .parent()
                .filter(|parent| parent.components().count() > 2 && !parent.starts_with(KUBERNETES_DIR));
            *mounts.entry(directory.unwrap_or(file).to_owned()).or_default() |=
                role::name(argument) == "audit-log-path";
        }

        arguments.retain(|argument| !argument.is_empty());
        Self { role: role.name, arguments, mounts }
    }

    /// Whether the patch replaces this flag of the component.
    pub(super) fn overrides(&self, component: &str, flag: &str) -> bool {
        self.role == component && role::overrides(&self.arguments, flag)
    }

    fn add_metrics_address(&mut self, metrics: &MetricsSpec) {
        let bind = |ip: IpAddr| (ip != Ipv4Addr::LOCALHOST).then(|| format!("--bind-address={ip}"));
        let argument = match self.role {
            "etcd" => metrics.etcd.map(|address| format!("--listen-metrics-urls=http://{address}")),
            "kube-controller-manager" => bind(metrics.controller_manager),
            "kube-scheduler" => bind(metrics.scheduler),
            _ => None,
        };

        let argument = argument.filter(|argument| !role::overrides(&self.arguments, argument));
        self.arguments.extend(argument);
    }

    fn apply(&self, pod: &mut Value, earlier: AppliedPatch) -> Result<(), Failure> {
        let container = &mut pod["spec"]["containers"][0];
        let mut command: Vec<String> = serde_json::from_value(container["command"].take())?;
        command.retain(|word| !earlier.added.contains(word));
        let (displaced, kept): (Vec<_>, Vec<_>) = command
            .into_iter()
            .chain(earlier.displaced)
            .partition(|word| role::overrides(&self.arguments, word));
        container["command"] = json!([kept, self.arguments.clone()].concat());

        for probe in PROBES {
            let host = container.pointer_mut(&format!("/{probe}/httpGet/host"));
            if let Some(host) = host.filter(|host| **host == probe_host(&earlier.added)) {
                *host = probe_host(&self.arguments);
            }
        }

        // Add an unlimited startup probe, so that the API server waits while etcd has no quorum instead of
        // entering CrashLoopBackOff.
        if self.role == API_SERVER.name
            && container["startupProbe"].is_null()
            && container["livenessProbe"].is_object()
        {
            container["startupProbe"] = container["livenessProbe"].clone();
            container["startupProbe"]["periodSeconds"] = json!(1);
            container["startupProbe"]["failureThreshold"] = json!(i32::MAX);
        }

        self.replace_entries(
            &mut container["volumeMounts"],
            |path, is_written| json!({"mountPath": path, "readOnly": !is_written}),
        );
        self.replace_entries(&mut pod["spec"]["volumes"], |path, _| json!({"hostPath": {"path": path}}));

        pod["metadata"]["annotations"][ANNOTATION] =
            serde_json::to_string(&AppliedPatch { added: self.arguments.clone(), displaced })?.into();
        Ok(())
    }

    /// Replaces the entries that an earlier patch added to `list` with one entry per mount.
    fn replace_entries(&self, list: &mut Value, entry: impl Fn(&Path, bool) -> Value) {
        let is_foreign = |one: &&Value| !one["name"].as_str().unwrap_or_default().starts_with(VOLUME_PREFIX);
        let own = self.mounts.iter().enumerate().map(|(n, (path, is_written))| {
            let mut entry = entry(path, *is_written);
            entry["name"] = format!("{VOLUME_PREFIX}{n}").into();
            entry
        });
        *list = list.as_array().into_iter().flatten().filter(is_foreign).cloned().chain(own).collect();
    }
}

/// Returns an address at which a component with these added arguments serves its health checks.
fn probe_host(arguments: &[String]) -> Value {
    let address = arguments.iter().find_map(|argument| {
        argument.strip_prefix("--bind-address=").or(argument.strip_prefix("--listen-metrics-urls=http://"))
    });
    let ip = address.and_then(|address| Some(role::socket_address(address, 0).ok()?.ip()));
    json!(ip.filter(|ip| !ip.is_unspecified()).unwrap_or(Ipv4Addr::LOCALHOST.into()))
}

/// Applies the component's patch to its manifest. A manifest that is already patched, is invalid, or uses
/// another image is returned unchanged.
pub(crate) fn patch_manifest(text: String, role: &str, patches: &[ManifestPatch]) -> Result<String, Failure> {
    let pod = parse_managed(&text);
    let Some((patch, mut pod)) = patches.iter().find(|one| one.role == role).zip(pod) else {
        return Ok(text);
    };

    let earlier =
        pod["metadata"]["annotations"][ANNOTATION].as_str().map(serde_json::from_str::<AppliedPatch>);
    let earlier = earlier.transpose()?.unwrap_or_default();
    if earlier.added == patch.arguments {
        return Ok(text);
    }

    patch.apply(&mut pod, earlier)?;
    Ok(serde_saphyr::to_string(&pod)?)
}

/// Parses a manifest. Returns `None` if it is invalid or uses another image.
pub(super) fn parse_managed(text: &str) -> Option<Value> {
    let is_managed = |pod: &Value| {
        let annotations = &pod["metadata"]["annotations"];
        pod["spec"]["containers"][0]["image"] == demo_image::ROLES
            && pod["metadata"].is_object()
            && (annotations.is_object() || annotations.is_null())
    };

    kube_api_values::yaml::from_str::<Value>(text).ok().filter(is_managed)
}
