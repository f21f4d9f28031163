//! Resolves the environment variables of containers.

pub(crate) mod file;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, Pod, Service};

use crate::{
    Error, Result,
    pod::{
        byte_budget::{ByteBudget, ENTRY_OVERHEAD},
        downward_api::{DownwardApiContext, resolve_field_ref, resolve_resource_field_ref},
        expand::expand,
        spec::spec_of,
    },
    state::objects::{ObjectDependency, ReferencedObjects, secret_entries},
};

/// The most that Linux passes to a program as its environment and arguments, with the largest stack.
const MAX_EXEC_BYTES: usize = 6 << 20;

/// The inputs for resolving environment variables: the ConfigMaps and Secrets named by [`references`], Services and
/// downward API fields.
#[derive(Debug, Default)]
pub(crate) struct EnvVarSources {
    pub(crate) objects: ReferencedObjects,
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

/// Returns the budget for a container's environment and arguments, of at most `limit` bytes.
pub(crate) fn budget(limit: usize) -> ByteBudget {
    ByteBudget::new("the container's environment and arguments", limit.min(MAX_EXEC_BYTES))
}

/// Resolves a container's environment variables, in order. A missing object or key fails with `Invalid` and
/// upstream's message.
pub(crate) fn resolve(
    pod: &Pod,
    container: &Container,
    context: &EnvVarSources,
    budget: &mut ByteBudget,
) -> Result<Vec<(String, String)>> {
    let services = service_variables(pod, &context.services, budget)
        .map_err(|error| Error::Invalid(format!("Service variables (enableServiceLinks): {error}")))?;
    let mut own = Variables::default();
    resolve_env_from(container, context, &mut own, budget)?;

    for var in container.env.iter().flatten() {
        let name = &var.name;
        let too_large = |error| Error::Invalid(format!("variable {name:.100}: {error}"));
        let lookup = |name: &str| own.get(name).or_else(|| services.get(name).map(String::as_str));
        let value = match (&var.value, &var.value_from) {
            (Some(value), _) if !value.is_empty() => expand(value, budget, lookup).map_err(too_large)?,
            (_, Some(source)) => {
                // A missing optional reference leaves an earlier value in place.
                let Some(value) = resolve_value_from(pod, container, var, source, context)? else { continue };
                budget.take(value.len()).map_err(too_large)?;
                value
            }
            _ => String::new(),
        };
        budget.take(name.len() + ENTRY_OVERHEAD).map_err(too_large)?;
        own.set(name.clone(), value);
    }

    for (name, value) in services {
        if own.get(&name).is_none() {
            own.set(name, value);
        }
    }
    Ok(own.into_list())
}

/// Variables in the order in which they were last set.
#[derive(Default)]
struct Variables {
    /// The position and value of each variable.
    by_name: HashMap<String, (usize, String)>,
    next_position: usize,
}

impl Variables {
    fn get(&self, name: &str) -> Option<&str> {
        self.by_name.get(name).map(|(_, value)| value.as_str())
    }

    fn set(&mut self, name: String, value: String) {
        self.by_name.insert(name, (self.next_position, value));
        self.next_position += 1;
    }

    fn into_list(self) -> Vec<(String, String)> {
        let mut all = Vec::from_iter(self.by_name);
        all.sort_unstable_by_key(|(_, (position, _))| *position);
        all.into_iter().map(|(name, (_, value))| (name, value)).collect()
    }
}

fn resolve_env_from(
    container: &Container,
    context: &EnvVarSources,
    out: &mut Variables,
    budget: &mut ByteBudget,
) -> Result<()> {
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        let mut add = |key: &str, value: String| -> Result<()> {
            let size = prefix.len() + key.len() + value.len() + ENTRY_OVERHEAD;
            budget.take(size).map_err(|error| Error::Invalid(format!("envFrom: {error}")))?;
            out.set(format!("{prefix}{key}"), value);
            Ok(())
        };
        if let Some(reference) = &source.config_map_ref {
            match context.objects.config_maps.get(&reference.name) {
                Some(map) => {
                    map.data.iter().flatten().try_for_each(|(key, value)| add(key, value.clone()))?
                }
                None if reference.optional == Some(true) => {}
                None => return Err(not_found_error("configmap", &reference.name)),
            }
        }
        if let Some(reference) = &source.secret_ref {
            match context.objects.secrets.get(&reference.name) {
                Some(secret) => {
                    secret_entries(secret).try_for_each(|(key, value)| add(key, decode_value(value)))?
                }
                None if reference.optional == Some(true) => {}
                None => return Err(not_found_error("secret", &reference.name)),
            }
        }
    }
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
        let map = context.objects.config_maps.get(&r.name);
        return match map.map(|map| map.data.as_ref()?.get(&r.key)) {
            Some(Some(value)) => Ok(Some(value.clone())),
            _ if r.optional == Some(true) => Ok(None),
            None => Err(not_found_error("configmap", &r.name)),
            Some(None) => Err(Error::Invalid(format!(
                "couldn't find key {} in ConfigMap {namespace}/{}",
                r.key, r.name
            ))),
        };
    }
    if let Some(r) = &source.secret_key_ref {
        let secret = context.objects.secrets.get(&r.name);
        return match secret.map(|secret| secret.data.as_ref()?.get(&r.key)) {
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
fn service_variables(
    pod: &Pod,
    services: &[std::sync::Arc<Service>],
    budget: &mut ByteBudget,
) -> Result<BTreeMap<String, String>> {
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
    let mut add = |name: String, value: String| -> Result<()> {
        budget.take(name.len() + value.len() + ENTRY_OVERHEAD)?;
        out.insert(name, value);
        Ok(())
    };
    for (name, service) in by_name {
        add_service_variables(name, service, &mut add)?;
    }
    Ok(out)
}

fn cluster_ip(service: &Service) -> Option<&str> {
    service.spec.as_ref()?.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && *ip != "None")
}

fn add_service_variables(
    name: &str,
    service: &Service,
    add: &mut impl FnMut(String, String) -> Result<()>,
) -> Result<()> {
    let Some(spec) = &service.spec else { return Ok(()) };
    let Some(ip) = cluster_ip(service) else { return Ok(()) };
    let base = name.to_uppercase().replace('-', "_");
    let ports = spec.ports.as_deref().unwrap_or_default();
    let Some(first) = ports.first() else { return Ok(()) };
    add(format!("{base}_SERVICE_HOST"), ip.to_owned())?;
    add(format!("{base}_SERVICE_PORT"), first.port.to_string())?;
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    for (i, port) in ports.iter().enumerate() {
        if let Some(port_name) = port.name.as_deref().filter(|n| !n.is_empty()) {
            let port_name = port_name.to_uppercase().replace('-', "_");
            add(format!("{base}_SERVICE_PORT_{port_name}"), port.port.to_string())?;
        }
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let url = format!("{}://{host}:{}", protocol.to_lowercase(), port.port);
        let prefix = format!("{base}_PORT_{}_{protocol}", port.port);
        if i == 0 {
            add(format!("{base}_PORT"), url.clone())?;
        }
        add(prefix.clone(), url)?;
        add(format!("{prefix}_PROTO"), protocol.to_lowercase())?;
        add(format!("{prefix}_PORT"), port.port.to_string())?;
        add(format!("{prefix}_ADDR"), ip.to_owned())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
