//! The options in the manifest of a static pod, which somebody may have edited. An annotation says what was added, so that a
//! later start can take it back. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::demo_image;
use kube_cluster_programs::role_arguments::{self as role, API_SERVER, CONTROLLER_MANAGER, Role, SCHEDULER};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::MachineConfig;
use crate::maintenance::quota;

const ANNOTATION: &str = "cluster.local/options";
/// How the names of the volumes begin.
const VOLUME: &str = "option-";
/// Where the container has the cluster's own files.
const OWN: &str = "/etc/kubernetes";

/// What is added to the manifest of one role.
#[derive(Clone, Debug)]
pub(crate) struct ManifestPatch {
    role: &'static str,
    arguments: Vec<String>,
    /// Paths of the host, each with whether it is written.
    mounts: BTreeMap<PathBuf, bool>,
}

/// The annotation.
#[derive(Default, Serialize, Deserialize)]
struct Applied {
    added: Vec<String>,
    displaced: Vec<String>,
}

pub(crate) fn manifest_patches(machine: &MachineConfig) -> Vec<ManifestPatch> {
    let options = &machine.roles;
    let mut api_server = machine.api_server_arguments(&Path::new(OWN).join("pki"));
    api_server.push("--wait-for-etcd".to_owned());
    let mut etcd = vec![
        format!("--quota-reserve-bytes={}", quota::RESERVE_BYTES),
        format!("--quota-reserve-prefixes={}", quota::RESERVE_PREFIXES.join(",")),
    ];
    etcd.extend(options.store_quota.map(|bytes| format!("--quota-backend-bytes={bytes}")));
    vec![
        ManifestPatch { role: "etcd", arguments: etcd, mounts: BTreeMap::new() },
        ManifestPatch::new(&API_SERVER, api_server, &options.kube_apiserver_arg),
        ManifestPatch::new(
            &CONTROLLER_MANAGER,
            options.kube_controller_manager_arg.clone(),
            &options.kube_controller_manager_arg,
        ),
        ManifestPatch::new(&SCHEDULER, options.kube_scheduler_arg.clone(), &options.kube_scheduler_arg),
    ]
}

impl ManifestPatch {
    /// A file comes with its directory, so that it can be replaced, rotated, and name its neighbors; unless that would hide too much.
    fn new(role: &Role, mut arguments: Vec<String>, of_host: &[String]) -> Self {
        let mut mounts = BTreeMap::new();
        for (argument, file) in of_host.iter().filter_map(|argument| Some((argument, role.file(argument)?))) {
            let directory =
                file.parent().filter(|parent| parent.components().count() > 2 && !parent.starts_with(OWN));
            *mounts.entry(directory.unwrap_or(file).to_owned()).or_default() |=
                role::name(argument) == "audit-log-path";
        }
        arguments.retain(|argument| !argument.is_empty());
        Self { role: role.name, arguments, mounts }
    }

    fn apply(&self, pod: &mut Value, earlier: Applied) -> Result<(), Failure> {
        let container = &mut pod["spec"]["containers"][0];
        let mut command: Vec<String> = serde_json::from_value(container["command"].take())?;
        command.retain(|word| !earlier.added.contains(word));
        let (displaced, kept): (Vec<_>, Vec<_>) = command
            .into_iter()
            .chain(earlier.displaced)
            .partition(|word| role::displaces(&self.arguments, word));
        container["command"] = json!([kept, self.arguments.clone()].concat());
        // While etcd has no quorum the server waits, and is not restarted with ever longer pauses.
        if self.role == API_SERVER.name
            && container["startupProbe"].is_null()
            && container["livenessProbe"].is_object()
        {
            container["startupProbe"] = container["livenessProbe"].clone();
            (container["startupProbe"]["periodSeconds"], container["startupProbe"]["failureThreshold"]) =
                (json!(1), json!(i32::MAX));
        }
        self.replace(
            &mut container["volumeMounts"],
            |path, is_written| json!({"mountPath": path, "readOnly": !is_written}),
        );
        self.replace(&mut pod["spec"]["volumes"], |path, _| json!({"hostPath": {"path": path}}));
        pod["metadata"]["annotations"][ANNOTATION] =
            serde_json::to_string(&Applied { added: self.arguments.clone(), displaced })?.into();
        Ok(())
    }

    /// Makes our entries of a list those for the mounts.
    fn replace(&self, list: &mut Value, entry: impl Fn(&Path, bool) -> Value) {
        let is_others = |one: &&Value| !one["name"].as_str().unwrap_or_default().starts_with(VOLUME);
        let own = self.mounts.iter().enumerate().map(|(n, (path, is_written))| {
            let mut entry = entry(path, *is_written);
            entry["name"] = format!("{VOLUME}{n}").into();
            entry
        });
        *list = list.as_array().into_iter().flatten().filter(is_others).cloned().chain(own).collect();
    }
}

/// The manifest of `role` with its amendment. One that has it already, is invalid, or runs another program stays as it is written.
pub(crate) fn patch_manifest(text: String, role: &str, all: &[ManifestPatch]) -> Result<String, Failure> {
    let is_ours = |pod: &Value| {
        let annotations = &pod["metadata"]["annotations"];
        pod["spec"]["containers"][0]["image"] == demo_image::ROLES
            && pod["metadata"].is_object()
            && (annotations.is_object() || annotations.is_null())
    };
    let pod = kube_api_compat::yaml::from_str::<Value>(&text).ok().filter(is_ours);
    let Some((patch, mut pod)) = all.iter().find(|one| one.role == role).zip(pod) else {
        return Ok(text);
    };
    let earlier = pod["metadata"]["annotations"][ANNOTATION].as_str().map(serde_json::from_str::<Applied>);
    let earlier = earlier.transpose()?.unwrap_or_default();
    if earlier.added == patch.arguments {
        return Ok(text);
    }
    patch.apply(&mut pod, earlier)?;
    Ok(serde_saphyr::to_string(&pod)?)
}
