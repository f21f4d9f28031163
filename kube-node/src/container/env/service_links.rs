//! The environment variables that tell a container the addresses of Services, such as `NAME_SERVICE_HOST`.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::{Pod, Service};

use crate::{
    Result,
    pod::{
        byte_budget::{ByteBudget, ENTRY_OVERHEAD},
        spec::spec_of,
    },
};

/// Builds the variables of all Services that have a cluster IP. If `enableServiceLinks` is false, only the
/// `kubernetes` Service gets them.
pub(super) fn service_variables(
    pod: &Pod,
    services: &[Arc<Service>],
    budget: &mut ByteBudget,
) -> Result<BTreeMap<String, String>> {
    let has_links = spec_of(pod).enable_service_links.unwrap_or(true);

    let mut by_name = BTreeMap::new();
    for service in services.iter().filter(|service| cluster_ip(service).is_some()) {
        let name = service.metadata.name.as_deref().unwrap_or_default();
        if service.metadata.namespace.as_deref() == Some("default") && name == "kubernetes" {
            // A Service of that name in the pod's own namespace takes precedence over the API server's.
            by_name.entry(name).or_insert(service);
        } else if has_links {
            by_name.insert(name, service);
        }
    }

    let mut links = ServiceLinks { variables: BTreeMap::new(), budget };
    for (name, service) in by_name {
        links.add_service(name, service)?;
    }
    Ok(links.variables)
}

/// Collects variables as long as they fit the budget.
struct ServiceLinks<'a> {
    variables: BTreeMap<String, String>,
    budget: &'a mut ByteBudget,
}

impl ServiceLinks<'_> {
    fn add_service(&mut self, name: &str, service: &Service) -> Result<()> {
        let Some(ip) = cluster_ip(service) else { return Ok(()) };
        let ports = service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
        let Some(first) = ports.first() else { return Ok(()) };

        let base = variable_name(name);
        self.add(format!("{base}_SERVICE_HOST"), ip.to_owned())?;
        self.add(format!("{base}_SERVICE_PORT"), first.port.to_string())?;

        let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
        for (index, port) in ports.iter().enumerate() {
            if let Some(port_name) = &port.name
                && !port_name.is_empty()
            {
                self.add(format!("{base}_SERVICE_PORT_{}", variable_name(port_name)), port.port.to_string())?;
            }

            // The remaining variables have the format of Docker's container links.
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            let url = format!("{}://{host}:{}", protocol.to_lowercase(), port.port);
            let prefix = format!("{base}_PORT_{}_{protocol}", port.port);
            if index == 0 {
                self.add(format!("{base}_PORT"), url.clone())?;
            }
            self.add(prefix.clone(), url)?;
            self.add(format!("{prefix}_PROTO"), protocol.to_lowercase())?;
            self.add(format!("{prefix}_PORT"), port.port.to_string())?;
            self.add(format!("{prefix}_ADDR"), ip.to_owned())?;
        }
        Ok(())
    }

    fn add(&mut self, name: String, value: String) -> Result<()> {
        self.budget.take(name.len() + value.len() + ENTRY_OVERHEAD)?;
        self.variables.insert(name, value);
        Ok(())
    }
}

fn cluster_ip(service: &Service) -> Option<&str> {
    service.spec.as_ref()?.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && *ip != "None")
}

fn variable_name(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}
