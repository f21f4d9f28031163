//! The flags that `cluster` passes through to its kubelet.

use std::path::PathBuf;

use clap::Parser;
use kube_cluster_compose::Failure;
use serde_json::{Value, json};

use super::fields::KubeletConfigOverrides;

#[derive(Parser)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct KubeletOptions {
    /// A KubeletConfiguration, YAML or JSON. Flags take precedence.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// `external` taints the node until a cloud-controller-manager has initialized it.
    #[arg(long, value_parser = ["external", ""], value_name = "PROVIDER")]
    cloud_provider: Option<String>,
    #[command(flatten)]
    fields: KubeletConfigOverrides,
}

impl KubeletOptions {
    /// Returns the name and value of the flag that sets a `KubeletConfiguration` field, if there is one.
    pub fn flag_for_field(field: &str, value: &Value) -> Option<(&'static str, String)> {
        super::fields::flag_for_field(field, value)
    }

    /// Returns the `KubeletConfiguration` fields set by the config file and the flags.
    pub fn document(&self) -> Result<Value, Failure> {
        let mut document = match &self.config {
            Some(path) => super::flags::read_config_file(path)?,
            None => json!({}),
        };
        self.fields.write(&mut document);
        crate::flags::component_gates::apply_to_kubelet(&mut document)?;
        Ok(document)
    }
}
