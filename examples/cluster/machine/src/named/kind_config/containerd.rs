//! Converts the registry settings in kind's patches of containerd's configuration. Any other setting is refused.

use http::Uri;
use kube_cluster_compose::Failure;
use toml::{Table, Value};

use super::conversion::Conversion;
use super::document::KindCluster;
use crate::named::spec::ClusterSpec;

/// The registry table in versions 2 and 3 of containerd's configuration, without quotes.
const REGISTRY_TABLES: [&str; 2] =
    ["plugins.io.containerd.grpc.v1.cri.registry.", "plugins.io.containerd.cri.v1.images.registry."];
const UNSUPPORTED: &str = "nodes do not run containerd, and only its registry mirrors are converted";

/// A value of a patch that is not a table.
struct Setting {
    /// The dotted key with its tables, without quotes.
    key: String,
    value: Value,
}

impl Conversion {
    pub(super) fn apply_containerd_patches(&mut self, cluster: &KindCluster) {
        for (index, patch) in cluster.containerd_config_patches.iter().enumerate() {
            let field = format!("containerdConfigPatches[{index}]");
            let table = match patch.parse::<Table>() {
                Ok(table) => table,
                Err(error) => {
                    self.refuse(&field, &describe_syntax_error(patch, &error));
                    continue;
                }
            };

            for Setting { key, value } in flatten("", table) {
                let outcome = apply(&mut self.spec, &key, value);
                self.check(&format!("{field}: {key}"), outcome);
            }
        }

        if !cluster.containerd_json_patches.is_empty() {
            self.refuse("containerdConfigPatchesJSON6902", "nodes do not run containerd");
        }
    }
}

/// Describes an error on one line. Its own `Display` quotes the patch, which may have a registry's password.
fn describe_syntax_error(patch: &str, error: &toml::de::Error) -> String {
    let offset = error.span().map_or(0, |span| span.start);
    let line = patch.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
    format!("line {line}: {}", error.message())
}

/// Returns the settings in `table` and its nested tables, with `prefix` before each key.
fn flatten(prefix: &str, table: Table) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (name, value) in table {
        let key = format!("{prefix}{name}");
        match value {
            Value::Table(nested) => settings.extend(flatten(&format!("{key}."), nested)),
            value => settings.push(Setting { key, value }),
        }
    }
    settings
}

fn apply(spec: &mut ClusterSpec, key: &str, value: Value) -> Result<(), Failure> {
    let key = REGISTRY_TABLES.iter().find_map(|table| key.strip_prefix(table)).ok_or(UNSUPPORTED)?;

    if key == "config_path" {
        // The directory is empty in kind too, unless it is mounted.
        let dir = value.as_str().ok_or("expected a string")?;
        let mut mounts = spec.nodes.iter().flat_map(|node| &node.mounts);
        if mounts.any(|mount| mount.node.starts_with(dir)) {
            return Err("hosts.toml files are not read; for a local registry, use --registry".into());
        }
        return Ok(());
    }

    let registry = key.strip_circumfix("mirrors.", ".endpoint").ok_or(UNSUPPORTED)?;
    let Ok(endpoints) = value.try_into::<Vec<String>>() else {
        return Err("expected an array of strings".into());
    };
    add_mirror(spec, registry, endpoints)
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
    let local_registry = spec.registry.get_or_insert_with(|| registry.to_owned());
    if local_registry != registry {
        return Err(format!("a cluster has one local registry, which is {local_registry}").into());
    }
    Ok(())
}

/// Whether an endpoint's host resolves only in a container: a name without dots, or Docker's name for the host.
fn is_on_docker_network(endpoint: &str) -> bool {
    let uri = endpoint.parse::<Uri>().unwrap_or_default();
    match uri.host() {
        None | Some("localhost") => false,
        Some("host.docker.internal") => true,
        Some(host) => !host.contains(['.', ':']),
    }
}
