//! Resolves the environment variables of containers.

pub(crate) mod file;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ConfigMap, Container, EnvVar, EnvVarSource, Pod, Secret, Service};

use crate::{
    Error, Result,
    pod::{
        downward_api::{DownwardApiContext, resolve_field_ref, resolve_resource_field_ref},
        expand::expand,
        spec::spec_of,
    },
    state::objects::ObjectDependency,
};

/// The inputs for resolving environment variables: the ConfigMaps and Secrets named by [`references`] (`None`
/// if missing), Services and downward API fields.
#[derive(Debug, Default)]
pub(crate) struct EnvVarSources {
    pub(crate) config_maps: BTreeMap<String, Option<ConfigMap>>,
    pub(crate) secrets: BTreeMap<String, Option<Secret>>,
    pub(crate) services: Vec<std::sync::Arc<Service>>,
    pub(crate) fields: DownwardApiContext,
    /// The env files for `fileKeyRef`. `None` on a node that writes no files.
    pub(crate) files: Option<file::EnvFiles>,
}

/// Returns the ConfigMaps and Secrets that a container's environment references.
pub(crate) fn references(container: &Container) -> BTreeSet<ObjectDependency> {
    let from = container.env_from.iter().flatten().flat_map(|source| {
        let map = source.config_map_ref.as_ref().map(|r| ObjectDependency::ConfigMap(r.name.clone()));
        let secret = source.secret_ref.as_ref().map(|r| ObjectDependency::Secret(r.name.clone()));
        map.into_iter().chain(secret)
    });
    let keys = container.env.iter().flatten().filter_map(|e| e.value_from.as_ref()).flat_map(|source| {
        let map = source.config_map_key_ref.as_ref().map(|r| ObjectDependency::ConfigMap(r.name.clone()));
        let secret = source.secret_key_ref.as_ref().map(|r| ObjectDependency::Secret(r.name.clone()));
        map.into_iter().chain(secret)
    });
    from.chain(keys).collect()
}

/// Resolves a container's environment variables, in order. A missing object or key fails with `Invalid` and
/// upstream's message.
pub(crate) fn resolve(
    pod: &Pod,
    container: &Container,
    context: &EnvVarSources,
) -> Result<Vec<(String, String)>> {
    let mut all: Vec<(String, String)> = Vec::new();
    resolve_env_from(pod, container, context, &mut all)?;
    let services = service_variables(pod, &context.services);
    for var in container.env.iter().flatten() {
        let lookup = |name: &str| {
            let earlier = all.iter().rev().find(|(k, _)| k == name).map(|(_, v)| v.clone());
            earlier.or_else(|| services.get(name).cloned())
        };
        let value = match (&var.value, &var.value_from) {
            (Some(value), _) if !value.is_empty() => Some(expand(value, lookup)),
            (_, Some(source)) => resolve_value_from(pod, container, var, source, context)?,
            _ => Some(String::new()),
        };
        // A missing optional reference leaves an earlier value in place.
        let Some(value) = value else { continue };
        all.retain(|(k, _)| *k != var.name);
        all.push((var.name.clone(), value));
    }
    let missing: Vec<_> =
        services.into_iter().filter(|(k, _)| !all.iter().any(|(own, _)| own == k)).collect();
    all.extend(missing);
    Ok(all)
}

fn resolve_env_from(
    pod: &Pod,
    container: &Container,
    context: &EnvVarSources,
    out: &mut Vec<(String, String)>,
) -> Result<()> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.clone().unwrap_or_default();
        let mut add = |key: &str, value: String| {
            let name = format!("{prefix}{key}");
            out.retain(|(k, _)| *k != name);
            out.push((name, value));
        };
        if let Some(reference) = &source.config_map_ref {
            match context.config_maps.get(&reference.name).cloned().flatten() {
                Some(map) => map.data.into_iter().flatten().for_each(|(k, v)| add(&k, v)),
                None if reference.optional == Some(true) => {}
                None => return Err(not_found_error("configmap", &reference.name)),
            }
        }
        if let Some(reference) = &source.secret_ref {
            match context.secrets.get(&reference.name).cloned().flatten() {
                Some(secret) => {
                    secret.data.into_iter().flatten().for_each(|(k, v)| add(&k, decode_value(&v.0)))
                }
                None if reference.optional == Some(true) => {}
                None => return Err(not_found_error("secret", &reference.name)),
            }
        }
    }
    tracing::trace!(namespace, "environment from objects");
    Ok(())
}

fn not_found_error(kind: &str, name: &str) -> Error {
    Error::Invalid(format!("{kind} \"{name}\" not found"))
}

/// Decodes a variable's value, replacing each invalid byte with U+FFFD. A container under containerd or CRI-O sees
/// the same, because an OCI runtime reads the environment from JSON. `from_utf8_lossy` would replace a truncated
/// sequence as a whole.
pub(crate) fn decode_value(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Resolves one `valueFrom` source. Returns `None` if an optional reference is missing.
fn resolve_value_from(
    pod: &Pod,
    container: &Container,
    var: &EnvVar,
    source: &EnvVarSource,
    context: &EnvVarSources,
) -> Result<Option<String>> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    if let Some(selector) = &source.field_ref {
        return resolve_field_ref(pod, selector, &context.fields).map(Some);
    }
    if let Some(selector) = &source.resource_field_ref {
        return resolve_resource_field_ref(pod, selector, Some(&container.name), &context.fields).map(Some);
    }
    if let Some(selector) = &source.file_key_ref {
        return context.files.as_ref().map_or(Ok(None), |files| file::value(files, selector));
    }
    if let Some(r) = &source.config_map_key_ref {
        let map = context.config_maps.get(&r.name).cloned().flatten();
        return match map.map(|m| m.data.unwrap_or_default().remove(&r.key)) {
            Some(Some(value)) => Ok(Some(value)),
            _ if r.optional == Some(true) => Ok(None),
            None => Err(not_found_error("configmap", &r.name)),
            Some(None) => Err(Error::Invalid(format!(
                "couldn't find key {} in ConfigMap {namespace}/{}",
                r.key, r.name
            ))),
        };
    }
    if let Some(r) = &source.secret_key_ref {
        let secret = context.secrets.get(&r.name).cloned().flatten();
        return match secret.map(|s| s.data.unwrap_or_default().remove(&r.key)) {
            Some(Some(value)) => Ok(Some(decode_value(&value.0))),
            _ if r.optional == Some(true) => Ok(None),
            None => Err(not_found_error("secret", &r.name)),
            Some(None) => {
                Err(Error::Invalid(format!("couldn't find key {} in Secret {namespace}/{}", r.key, r.name)))
            }
        };
    }
    Err(Error::Invalid(format!("environment variable {} has no supported source", var.name)))
}

/// Builds the service link variables, such as `NAME_SERVICE_HOST`. If `enableServiceLinks` is false, only the
/// `kubernetes` Service gets them.
fn service_variables(pod: &Pod, services: &[std::sync::Arc<Service>]) -> BTreeMap<String, String> {
    let links = spec_of(pod).enable_service_links.unwrap_or(true);
    let mut by_name = BTreeMap::new();
    for service in services.iter().filter(|service| cluster_ip(service).is_some()) {
        let name = service.metadata.name.as_deref().unwrap_or_default();
        if service.metadata.namespace.as_deref() == Some("default") && name == "kubernetes" {
            by_name.entry(name).or_insert(service);
        } else if links {
            by_name.insert(name, service);
        }
    }

    let mut out = BTreeMap::new();
    for (name, service) in by_name {
        add_service_variables(name, service, &mut out);
    }
    out
}

fn cluster_ip(service: &Service) -> Option<&str> {
    service.spec.as_ref()?.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && *ip != "None")
}

fn add_service_variables(name: &str, service: &Service, out: &mut BTreeMap<String, String>) {
    let Some(spec) = &service.spec else { return };
    let Some(ip) = cluster_ip(service) else { return };
    let base = name.to_uppercase().replace('-', "_");
    let ports = spec.ports.as_deref().unwrap_or_default();
    let Some(first) = ports.first() else { return };
    out.insert(format!("{base}_SERVICE_HOST"), ip.to_owned());
    out.insert(format!("{base}_SERVICE_PORT"), first.port.to_string());
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    for (i, port) in ports.iter().enumerate() {
        if let Some(port_name) = port.name.as_deref().filter(|n| !n.is_empty()) {
            let port_name = port_name.to_uppercase().replace('-', "_");
            out.insert(format!("{base}_SERVICE_PORT_{port_name}"), port.port.to_string());
        }
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let url = format!("{}://{host}:{}", protocol.to_lowercase(), port.port);
        let prefix = format!("{base}_PORT_{}_{protocol}", port.port);
        if i == 0 {
            out.insert(format!("{base}_PORT"), url.clone());
        }
        out.insert(prefix.clone(), url);
        out.insert(format!("{prefix}_PROTO"), protocol.to_lowercase());
        out.insert(format!("{prefix}_PORT"), port.port.to_string());
        out.insert(format!("{prefix}_ADDR"), ip.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn own_service_named_kubernetes_replaces_api_server_in_env() {
        for (own_ip, expected) in [("10.0.0.2", "10.0.0.2"), ("None", "10.0.0.1")] {
            let services = [("own", own_ip), ("default", "10.0.0.1")].map(|(namespace, ip)| {
                let metadata = json!({"name": "kubernetes", "namespace": namespace});
                let spec = json!({"clusterIP": ip, "ports": [{"port": 443}]});
                from_value::<Service>(json!({"metadata": metadata, "spec": spec})).unwrap().into()
            });
            assert_eq!(service_variables(&Pod::default(), &services)["KUBERNETES_SERVICE_HOST"], expected);
        }
    }

    #[test]
    fn env_extends_or_falls_back_to_env_from() {
        let map = from_value(json!({"data": {"A": "a", "B": "b"}})).unwrap();
        let sources = EnvVarSources { config_maps: [("m".to_owned(), map)].into(), ..Default::default() };
        let absent = json!({"secretKeyRef": {"name": "s", "key": "k", "optional": true}});
        let env = json!([{"name": "A", "valueFrom": absent}, {"name": "B", "value": "$(B):c"}]);
        let container = json!({"name": "c", "envFrom": [{"configMapRef": {"name": "m"}}], "env": env});

        let resolved = resolve(&Pod::default(), &from_value(container).unwrap(), &sources).unwrap();
        assert_eq!(json!(resolved), json!([["A", "a"], ["B", "b:c"]]));
    }
}
