//! Reads kind's cluster file.

mod containerd;
mod conversion;
mod document;
mod kubeadm;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

use kube_api_values::yaml::Document;
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{Error, ErrorKind};
use kube_shared_base::bounded;
use serde_json::Value;

use self::conversion::Conversion;
use self::document::{KindCluster, KindNode};
use super::spec::ClusterSpec;

const API_VERSION: &str = "kind.x-k8s.io/v1alpha4";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The cluster that a configuration file of kind describes.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct KindConfig {
    /// The cluster's name, if the file has one.
    pub name: Option<String>,
    /// The nodes and settings.
    pub spec: ClusterSpec,
}

impl KindConfig {
    /// Reads a `kind.x-k8s.io/v1alpha4` file, or standard input for `-`. As in kind, relative host paths start at the
    /// working directory. `image` replaces that of each node, and no `path` is kind's default cluster.
    ///
    /// # Errors
    /// Fails with the kind `Refused` if the file is invalid, or with the name of each field that cannot be honored.
    /// Also refuses an image of a Kubernetes version that is not served.
    pub fn read(path: Option<&Path>, image: Option<&str>) -> Result<Self, Error> {
        let origin = path.map(|path| format!("{}: ", path.display())).unwrap_or_default();
        let text =
            path.map(read_text).transpose().map_err(|error| Failure::from(format!("{origin}{error}")))?;
        let text = text.unwrap_or_else(|| format!("{{kind: Cluster, apiVersion: {API_VERSION}}}"));
        let working_dir = std::env::current_dir().map_err(Failure::from)?;

        Self::parse(&text, &working_dir, image)
            .map_err(|cause| Error::new(ErrorKind::Refused, format!("{origin}{cause}")))
    }

    fn parse(text: &str, working_dir: &Path, image: Option<&str>) -> Result<Self, Failure> {
        let document = Document::parse(text)?.strict()?;
        let header: Value = document.decode()?;
        if header["kind"] != "Cluster" || header["apiVersion"] != API_VERSION {
            return Err(format!("expected `kind: Cluster` and `apiVersion: {API_VERSION}`").into());
        }

        let mut cluster: KindCluster = document.without(&["kind", "apiVersion"]).decode()?;
        if cluster.nodes.is_empty() {
            cluster.nodes.push(KindNode::default());
        }
        if let Some(image) = image {
            for node in &mut cluster.nodes {
                image.clone_into(&mut node.image);
            }
        }

        let spec = Conversion::run(&cluster, working_dir)
            .map_err(|refusals| format!("change or remove these settings:\n  {}", refusals.join("\n  ")))?;
        Ok(Self { name: cluster.name.filter(|name| !name.is_empty()), spec })
    }
}

fn read_text(path: &Path) -> io::Result<String> {
    let bytes = if path == "-" {
        bounded::read_to_end(io::stdin(), MAX_FILE_BYTES)?
    } else {
        bounded::read(path, MAX_FILE_BYTES)?
    };
    kube_shared_base::text::decode(bytes)
}
