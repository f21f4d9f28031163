mod list;

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{AddResult, Attachment, Config, Error, NetworkList, Result};
pub(crate) use list::all;

const KIND: &str = "cniCacheV1";

/// An attachment in the client's cache: added, or being added, and not yet deleted.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Cached {
    /// The configuration that `ADD` used.
    pub network: NetworkList,
    /// The parameters that `ADD` used.
    pub attachment: Attachment,
    /// `None` if the `ADD` is still running, was interrupted, or failed and could not be rolled back.
    pub result: Option<AddResult>,
}

/// What is kept of one attachment between `ADD` and `DEL`, in the form that other CNI runtimes read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Kept {
    kind: String,
    container_id: String,
    /// The configuration list, in base64.
    config: String,
    if_name: String,
    pub(crate) network_name: String,
    netns: PathBuf,
    cni_args: Option<Vec<(String, String)>>,
    capability_args: Option<Map<String, Value>>,
    /// `Null` until the `ADD` has succeeded.
    pub(crate) result: Value,
}

impl Kept {
    fn new(network: &NetworkList, attachment: &Attachment, result: Value) -> Self {
        Self {
            kind: KIND.to_owned(),
            container_id: attachment.container_id.clone(),
            config: STANDARD.encode(network.to_json().to_string()),
            if_name: attachment.ifname.clone(),
            network_name: network.name.clone(),
            netns: attachment.netns.clone(),
            cni_args: Some(attachment.args.clone()),
            capability_args: Some(attachment.capability_args.clone()),
            result,
        }
    }

    /// The network as it was when the container was attached; `None` when that cannot be told.
    pub(crate) fn network(&self) -> Option<NetworkList> {
        let json = STANDARD.decode(&self.config).ok()?;
        NetworkList::parse(&json).ok()
    }

    pub(crate) fn cached(&self) -> Option<Cached> {
        let result = serde_json::from_value(self.result.clone()).ok();
        Some(Cached { network: self.network()?, attachment: self.attachment(), result })
    }

    /// The attachment as it was made.
    pub(crate) fn attachment(&self) -> Attachment {
        let bare = Attachment::new(&*self.container_id, self.netns.clone(), &*self.if_name);
        self.restored(&bare)
    }

    /// `now` with the arguments that the attachment was made with.
    pub(crate) fn restored(&self, now: &Attachment) -> Attachment {
        Attachment {
            args: self.cni_args.clone().unwrap_or_else(|| now.args.clone()),
            capability_args: self.capability_args.clone().unwrap_or_default(),
            ..now.clone()
        }
    }

    fn is_of(&self, network: &str, attachment: &Attachment) -> bool {
        self.kind == KIND
            && self.network_name == network
            && self.container_id == attachment.container_id
            && self.if_name == attachment.ifname
    }

    fn is_anothers(&self, network: &str, attachment: &Attachment) -> bool {
        self.kind == KIND && !self.is_of(network, attachment)
    }
}

/// The file of one attachment.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    network: String,
    attachment: Attachment,
    path: PathBuf,
    /// Where the attachment's file is when a version wrote it that did not escape anything.
    unescaped: PathBuf,
}

/// The name of an attachment's file. In container and interface no dash is left, so that what is before the last two dashes is the network, and every
/// name is one attachment's. As long as there was none, it is the name that other runtimes look for.
fn file_name(network: &str, container: &str, interface: &str) -> String {
    let escaped = |word: &str| word.replace('%', "%25").replace('-', "%2D");
    format!("{network}-{}-{}", escaped(container), escaped(interface))
}

fn folder(config: &Config) -> PathBuf {
    config.cache_dir.join("results")
}

impl Entry {
    pub(crate) fn of(config: &Config, network: &str, attachment: &Attachment) -> Self {
        let (container, interface) = (&attachment.container_id, &attachment.ifname);
        Self {
            network: network.to_owned(),
            attachment: attachment.clone(),
            path: folder(config).join(file_name(network, container, interface)),
            unescaped: folder(config).join(format!("{network}-{container}-{interface}")),
        }
    }

    /// Writes the entry whole or not at all, and so that it outlasts a power cut: addresses are leased on disk too.
    pub(crate) async fn write(&self, network: &NetworkList, result: &Value) -> Result<()> {
        let doing = format!("caching the result in {}", self.path.display());
        let kept = Kept::new(network, &self.attachment, result.clone());
        // An unescaped name may be another attachment's escaped one; it gets its own then.
        let other = read(&self.path).await.filter(|other| other.is_anothers(&self.network, &self.attachment));
        let path = self.path.clone();
        let write = move || {
            if let Some(other) = other {
                let name = file_name(&other.network_name, &other.container_id, &other.if_name);
                std::fs::rename(&path, path.with_file_name(name))?;
            }
            write(&path, &serde_json::to_vec(&kept)?)
        };
        let written = tokio::task::spawn_blocking(write).await.map_err(io::Error::other);
        written.and_then(|done| done).map_err(Error::io(doing))
    }

    /// What was kept, if there is anything that can be read.
    pub(crate) async fn read(&self) -> Option<Kept> {
        for path in [&self.path, &self.unescaped] {
            if let Some(kept) = read(path).await.filter(|kept| kept.is_of(&self.network, &self.attachment)) {
                return Some(kept);
            }
        }
        None
    }

    /// Removes what was kept, and what is damaged. A file of another attachment stays.
    pub(crate) async fn remove(&self) -> Result<()> {
        for path in [&self.path, &self.unescaped] {
            if read(path).await.is_some_and(|kept| kept.is_anothers(&self.network, &self.attachment)) {
                continue;
            }
            match tokio::fs::remove_file(path).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Error::io(format!("removing {}", path.display()))(error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

async fn read(path: &Path) -> Option<Kept> {
    parse(path, &tokio::fs::read(path).await.ok()?)
}

fn parse(path: &Path, json: &[u8]) -> Option<Kept> {
    let warn = |error: &serde_json::Error| tracing::warn!(path = %path.display(), %error, "ignoring corrupt cached CNI result");
    serde_json::from_slice(json).inspect_err(warn).ok()
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    // No escaped name has this end.
    let mut fresh = path.as_os_str().to_owned();
    fresh.push("%new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&fresh, path)?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_attachment_has_a_file_of_its_own() {
        let words = ["a", "a.b", "a-b", "b", "b-a", "a-b-a", "a%2Db", "a%new"];
        let mut names = BTreeSet::new();
        for network in words.iter().filter(|word| !word.contains('%')) {
            for container in words.iter().filter(|word| !word.contains('%')) {
                for interface in words {
                    let name = file_name(network, container, interface);
                    assert!(
                        names.insert(format!("{name}%new")) && names.insert(name),
                        "{network} {container} {interface}"
                    );
                }
            }
        }
        assert_eq!(
            file_name("k8s-pod-network", "0f", "eth0"),
            "k8s-pod-network-0f-eth0",
            "as libcni calls it"
        );
    }
}
