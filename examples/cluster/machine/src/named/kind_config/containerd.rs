//! Converts the registry settings in kind's patches of containerd's configuration.
//!
//! Only table headers and assignments of string arrays are understood. Any other TOML is refused.

use http::Uri;
use kube_cluster_compose::Failure;

use super::conversion::Conversion;
use super::document::KindCluster;
use crate::named::spec::ClusterSpec;

/// The registry table in versions 2 and 3 of containerd's configuration, without quotes.
const REGISTRY_TABLES: [&str; 2] =
    ["plugins.io.containerd.grpc.v1.cri.registry.", "plugins.io.containerd.cri.v1.images.registry."];
const UNSUPPORTED: &str = "nodes do not run containerd, and only its registry mirrors are converted";

struct Assignment {
    /// The dotted key with its table, without quotes.
    key: String,
    value: String,
}

impl Conversion {
    pub(super) fn apply_containerd_patches(&mut self, cluster: &KindCluster) {
        for (index, patch) in cluster.containerd_config_patches.iter().enumerate() {
            for assignment in assignments(patch) {
                let outcome = apply(&mut self.spec, &assignment);
                self.check(&format!("containerdConfigPatches[{index}]: {}", assignment.key), outcome);
            }
        }

        if !cluster.containerd_json_patches.is_empty() {
            self.refuse("containerdConfigPatchesJSON6902", "nodes do not run containerd");
        }
    }
}

fn assignments(patch: &str) -> Vec<Assignment> {
    let lines = patch.lines().filter_map(|line| line.split('#').next());
    let mut lines = lines.map(str::trim).filter(|line| !line.is_empty());
    let mut table = String::new();
    let mut assignments = Vec::new();

    while let Some(line) = lines.next() {
        if let Some(header) = line.strip_circumfix('[', ']') {
            table = format!("{header}.");
            continue;
        }

        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        let mut value = value.trim().to_owned();
        while value.starts_with('[')
            && !value.ends_with(']')
            && let Some(more) = lines.next()
        {
            value.push_str(more);
        }
        assignments.push(Assignment { key: format!("{table}{key}").replace(['"', '\'', ' '], ""), value });
    }
    assignments
}

fn apply(spec: &mut ClusterSpec, assignment: &Assignment) -> Result<(), Failure> {
    let key =
        REGISTRY_TABLES.iter().find_map(|table| assignment.key.strip_prefix(table)).ok_or(UNSUPPORTED)?;

    if key == "config_path" {
        // The directory is empty in kind too, unless it is mounted.
        let dir = assignment.value.trim_matches(['"', '\'']);
        let mut mounts = spec.nodes.iter().flat_map(|node| &node.mounts);
        if mounts.any(|mount| mount.node.starts_with(dir)) {
            return Err("hosts.toml files are not read; for a local registry, use --registry".into());
        }
        return Ok(());
    }

    let registry = key.strip_circumfix("mirrors.", ".endpoint").ok_or(UNSUPPORTED)?;
    // An array of strings is written alike in TOML and YAML.
    add_mirror(spec, registry, kube_api_values::yaml::from_str(&assignment.value)?)
}

fn add_mirror(spec: &mut ClusterSpec, registry: &str, endpoints: Vec<String>) -> Result<(), Failure> {
    let Some(container) = endpoints.iter().find(|endpoint| is_on_docker_network(endpoint)) else {
        spec.mirrors.insert(registry.to_owned(), endpoints);
        return Ok(());
    };

    if !registry.starts_with("localhost:") && !registry.starts_with("127.0.0.1:") {
        return Err(format!(
            "{container} is on Docker's network; for a registry on the host, use --registry"
        )
        .into());
    }

    // Images are pushed under this name, so the host reaches the same container there.
    match spec.registry.get_or_insert_with(|| registry.to_owned()) {
        other if other != registry => {
            Err(format!("a cluster has one local registry, which is {other}").into())
        }
        _ => Ok(()),
    }
}

fn is_on_docker_network(endpoint: &str) -> bool {
    let uri = endpoint.parse::<Uri>().unwrap_or_default();
    let host = uri.host().filter(|host| *host != "localhost");
    host.is_some_and(|host| !host.contains(['.', ':']) || host == "host.docker.internal")
}
