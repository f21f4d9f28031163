//! Converts kind's patches of the kubeadm configuration to node settings and component arguments.

use kube_api_values::yaml::{self, AliasBudget, Document};
use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kubelet::KubeletOptions;
use kube_cluster_programs::role_arguments::{
    self, API_SERVER, CONTROLLER_MANAGER, ComponentFlagSet, KUBELET, PROXY, SCHEDULER, check_feature_gate,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::conversion::{Conversion, enables_stable_feature, subnet};
use super::document::{KindCluster, KindJsonPatch, text};
use crate::config::{BuiltinComponent, labels};
use crate::named::spec::{ClusterSpec, NodeRole, NodeSpec};

const UNSUPPORTED: &str = "not supported";
/// kube-proxy's default port for metrics.
const PROXY_METRICS_PORT: u16 = 10249;

/// One value that a patch sets.
struct Setting {
    /// The kind of the patched document, followed by the keys that lead to the value.
    path: Vec<String>,
    value: Value,
}

/// The part of kind's file that has a patch.
#[derive(Clone, Copy)]
enum PatchScope {
    Cluster,
    /// The node at this index of `nodes`.
    Node(usize),
}

impl PatchScope {
    fn includes(self, node_index: usize) -> bool {
        match self {
            Self::Cluster => true,
            Self::Node(index) => index == node_index,
        }
    }
}

impl Conversion {
    pub(super) fn apply_kubeadm_patches(&mut self, cluster: &KindCluster) {
        let mut aliases = AliasBudget::default();
        self.apply_patches(
            PatchScope::Cluster,
            &cluster.kubeadm_config_patches,
            &cluster.kubeadm_json_patches,
            &mut aliases,
        );

        for (index, node) in cluster.nodes.iter().enumerate() {
            self.apply_patches(
                PatchScope::Node(index),
                &node.kubeadm_config_patches,
                &node.kubeadm_json_patches,
                &mut aliases,
            );
        }
        prefer_node_arguments(&mut self.spec);
    }

    /// Applies the patches of one node, or those of the cluster.
    fn apply_patches(
        &mut self,
        scope: PatchScope,
        patches: &[String],
        json_patches: &[KindJsonPatch],
        aliases: &mut AliasBudget,
    ) {
        let prefix = match scope {
            PatchScope::Cluster => String::new(),
            PatchScope::Node(index) => format!("nodes[{index}]."),
        };

        for (index, patch) in patches.iter().enumerate() {
            let field = format!("{prefix}kubeadmConfigPatches[{index}]");
            self.apply_settings(&field, scope, merge_patch_settings(patch, aliases));
        }
        for (index, patch) in json_patches.iter().enumerate() {
            let field = format!("{prefix}kubeadmConfigPatchesJSON6902[{index}]");
            self.apply_settings(&field, scope, json_patch_settings(patch, aliases));
        }
    }

    fn apply_settings(&mut self, field: &str, scope: PatchScope, settings: Result<Vec<Setting>, Failure>) {
        for setting in self.check(field, settings).unwrap_or_default() {
            let outcome = apply(&mut self.spec, scope, &setting);
            self.check(&format!("{field}: {}", setting.path.join(".")), outcome);
        }
    }
}

/// A kubelet takes a flag once, so an argument that some nodes override moves from the cluster to the other nodes.
fn prefer_node_arguments(spec: &mut ClusterSpec) {
    for argument in std::mem::take(&mut spec.components.kubelet_arg) {
        let overrides = |node: &NodeSpec| role_arguments::overrides(&node.components.kubelet_arg, &argument);
        if role_arguments::name(&argument) == "feature-gates" || !spec.nodes.iter().any(overrides) {
            spec.components.kubelet_arg.push(argument);
            continue;
        }

        for node in spec.nodes.iter_mut().filter(|node| !overrides(node)) {
            node.components.kubelet_arg.push(argument.clone());
        }
    }
}

fn merge_patch_settings(patch: &str, aliases: &mut AliasBudget) -> Result<Vec<Setting>, Failure> {
    let mut settings = Vec::new();

    for document in
        yaml::documents_within::<Value>(patch, aliases)?.iter().filter(|document| !document.is_null())
    {
        let kind = document["kind"].as_str().ok_or("the patch has no kind")?;
        settings.extend(flatten(vec![kind.to_owned()], document));
    }
    Ok(settings)
}

fn json_patch_settings(patch: &KindJsonPatch, aliases: &mut AliasBudget) -> Result<Vec<Setting>, Failure> {
    let mut settings = Vec::new();

    let document = Document::all_within(&patch.patch, aliases)?.into_iter().next().unwrap_or_default();
    for operation in document.strict()?.decode::<Vec<Value>>()? {
        if operation["op"] != "add" && operation["op"] != "replace" {
            return Err(format!("op {} is not supported, only add and replace", operation["op"]).into());
        }

        let pointer = format!("{}{}", patch.kind, text(&operation["path"]));
        // In a JSON pointer, `/-` appends to a list. That counts as a list of this one item.
        let (pointer, value) = match pointer.strip_suffix("/-") {
            Some(list) => (list, json!([operation["value"]])),
            None => (pointer.as_str(), operation["value"].clone()),
        };
        settings.extend(flatten(pointer.split('/').map(str::to_owned).collect(), &value));
    }
    Ok(settings)
}

/// Splits a value into settings. Extra arguments are a map until kubeadm's v1beta3, and a list since.
fn flatten(path: Vec<String>, value: &Value) -> Vec<Setting> {
    let child = |key: String, value: &Value| flatten([&path[..], &[key]].concat(), value);
    // A field of the kubelet's configuration becomes one flag, even if it is a map.
    let is_kubelet_field = matches!(&path[..], [kind, _] if kind == "KubeletConfiguration");
    let is_arguments = path.last().is_some_and(|key| key == "extraArgs" || key == "kubeletExtraArgs");

    match value {
        Value::Null => Vec::new(),
        Value::Object(fields) if !is_kubelet_field => {
            fields.iter().flat_map(|(key, value)| child(key.clone(), value)).collect()
        }
        Value::Array(items) if is_arguments => {
            items.iter().flat_map(|item| child(text(&item["name"]), &item["value"])).collect()
        }
        _ => vec![Setting { path, value: value.clone() }],
    }
}

/// As in kind, `kubeadm init` configures the first control plane node and the cluster, and `kubeadm join` each other
/// node. A patch of a document that its node does not read has no effect.
fn apply(spec: &mut ClusterSpec, scope: PatchScope, setting: &Setting) -> Result<(), Failure> {
    let path: Vec<_> = setting.path.iter().map(String::as_str).collect();
    let value = &setting.value;
    let first = spec.nodes.iter().position(|node| node.role == NodeRole::ControlPlane);
    let is_of_joining_node = matches!(scope, PatchScope::Node(index) if Some(index) != first);

    match &path[..] {
        [_, "kind" | "apiVersion" | "metadata", ..] => Ok(()),
        [kind @ ("InitConfiguration" | "JoinConfiguration"), "nodeRegistration", rest @ ..] => {
            for (index, target) in spec.nodes.iter_mut().enumerate() {
                let document = if Some(index) == first { "InitConfiguration" } else { "JoinConfiguration" };
                if *kind == document && scope.includes(index) {
                    set_registration(target, rest, value)?;
                }
            }
            Ok(())
        }
        // A joining node does not read this document.
        ["ClusterConfiguration", ..] if is_of_joining_node => Ok(()),
        path => {
            // All other settings concern the whole cluster, which only the first node's patches configure.
            if is_of_joining_node {
                return Err("not supported for a single node".into());
            }
            set_cluster_wide(spec, path, value)
        }
    }
}

/// Applies a setting that holds for all nodes. Its `path` starts with the kind of the patched document.
fn set_cluster_wide(spec: &mut ClusterSpec, path: &[&str], value: &Value) -> Result<(), Failure> {
    match path {
        ["ClusterConfiguration", rest @ ..] => set_cluster(spec, rest, value),
        ["InitConfiguration", "skipPhases"] => skip_phases(spec, value),
        ["KubeletConfiguration", field] => {
            let (flag, value) = KubeletOptions::flag_for_field(field, value).ok_or(UNSUPPORTED)?;
            set_argument(&KUBELET, &mut spec.components.kubelet_arg, flag, &value.into())
        }
        ["KubeProxyConfiguration", "metricsBindAddress"] => {
            let address = text(value);
            let address =
                if address.contains(':') { address } else { format!("{address}:{PROXY_METRICS_PORT}") };
            set_argument(&PROXY, &mut spec.components.kube_proxy_arg, "metrics-bind-address", &address.into())
        }
        _ => Err(UNSUPPORTED.into()),
    }
}

fn set_registration(node: &mut NodeSpec, path: &[&str], value: &Value) -> Result<(), Failure> {
    match path {
        ["kubeletExtraArgs", "node-labels"] => {
            for label in text(value).split_terminator(',') {
                let (key, value) = label.split_once('=').unwrap_or((label, ""));
                node.labels.insert(key.trim().to_owned(), value.trim().to_owned());
            }
        }
        ["kubeletExtraArgs", "register-with-taints"] => {
            for taint in text(value).split_terminator(',') {
                node.components.node_taint.push(labels::taint(taint.trim())?);
            }
        }
        ["kubeletExtraArgs", flag] => set_argument(&KUBELET, &mut node.components.kubelet_arg, flag, value)?,
        ["taints"] => {
            for taint in Vec::<Value>::deserialize(value)? {
                let taint =
                    format!("{}={}:{}", text(&taint["key"]), text(&taint["value"]), text(&taint["effect"]));
                node.components.node_taint.push(labels::taint(&taint)?);
            }
        }
        _ => return Err(UNSUPPORTED.into()),
    }
    Ok(())
}

fn set_cluster(spec: &mut ClusterSpec, path: &[&str], value: &Value) -> Result<(), Failure> {
    let components = &mut spec.components;

    match path {
        ["apiServer", "extraArgs", flag] => {
            set_argument(&API_SERVER, &mut components.kube_apiserver_arg, flag, value)?
        }
        ["controllerManager", "extraArgs", flag] => {
            set_argument(&CONTROLLER_MANAGER, &mut components.kube_controller_manager_arg, flag, value)?;
        }
        ["scheduler", "extraArgs", flag] => {
            set_argument(&SCHEDULER, &mut components.kube_scheduler_arg, flag, value)?
        }
        ["apiServer" | "controllerManager" | "scheduler", "extraVolumes"] => {
            if Vec::<Value>::deserialize(value)?
                .iter()
                .any(|volume| volume["hostPath"] != volume["mountPath"])
            {
                return Err("components see the node's files, so mountPath must equal hostPath".into());
            }
        }
        ["apiServer", "certSANs"] => spec.tls_san.extend(Vec::<String>::deserialize(value)?),
        ["networking", "dnsDomain"] => spec.cluster_domain = Some(text(value)),
        ["networking", "podSubnet"] => spec.pod_cidr = subnet(&text(value))?,
        ["networking", "serviceSubnet"] => spec.service_cidr = subnet(&text(value))?,
        _ => return Err(UNSUPPORTED.into()),
    }
    Ok(())
}

fn skip_phases(spec: &mut ClusterSpec, phases: &Value) -> Result<(), Failure> {
    for phase in Vec::<String>::deserialize(phases)? {
        match phase.as_str() {
            "addon/kube-proxy" => spec.disable.push(BuiltinComponent::KubeProxy),
            "addon/coredns" => spec.disable.push(BuiltinComponent::Dns),
            "preflight" => {}
            _ => return Err(format!("{phase} cannot be skipped").into()),
        }
    }
    Ok(())
}

/// Sets a flag of a component. It replaces an earlier value, except that feature gates accumulate.
fn set_argument(
    component: &ComponentFlagSet,
    arguments: &mut Vec<String>,
    flag: &str,
    value: &Value,
) -> Result<(), Failure> {
    let mut value = text(value);

    if flag == "feature-gates" {
        let gates: Vec<_> =
            value.split_terminator(',').filter(|gate| !enables_stable_feature(gate)).collect();
        for gate in &gates {
            check_feature_gate(gate)?;
        }
        if gates.is_empty() {
            return Ok(());
        }
        value = gates.join(",");
    } else {
        arguments.retain(|earlier| role_arguments::name(earlier) != flag);
    }
    arguments.push(component.argument(&format!("{flag}={value}"))?);
    Ok(())
}
