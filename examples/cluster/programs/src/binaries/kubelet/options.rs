//! The flags that `cluster` passes on to its kubelet.

use std::path::PathBuf;

use clap::Parser;
use kube_cluster_compose::Failure;
use serde_json::{Value, json};

use super::fields::Fields;

#[derive(Parser)]
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct Options {
    /// A KubeletConfiguration, YAML or JSON. Flags take precedence.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    fields: Fields,
}

impl Options {
    /// The fields of a `KubeletConfiguration` that the file and the flags set.
    pub fn document(&self) -> Result<Value, Failure> {
        let mut document = self.config.as_deref().map_or(Ok(json!({})), super::flags::document)?;
        self.fields.write(&mut document);
        Ok(document)
    }
}
