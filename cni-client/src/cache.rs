//! The result cache: one file for each attachment, with the configuration, arguments and result of its `ADD`.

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
pub(crate) use list::list_records;

const KIND: &str = "cniCacheV1";

/// An attachment in the client's cache: added, or being added, and not yet deleted.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CachedAttachment {
    /// The network configuration that `ADD` used.
    pub network: NetworkList,
    /// The runtime parameters that `ADD` used.
    pub attachment: Attachment,
    /// The result of `ADD`, or `None` if it is still running, was interrupted, or failed and could not be
    /// rolled back.
    pub result: Option<AddResult>,
}

/// The on-disk record of one attachment between `ADD` and `DEL`, in the format that other CNI runtimes read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CacheRecord {
    kind: String,
    container_id: String,
    /// The network configuration list, base64-encoded.
    config: String,
    if_name: String,
    pub(crate) network_name: String,
    netns: PathBuf,
    cni_args: Option<Vec<(String, String)>>,
    capability_args: Option<Map<String, Value>>,
    /// The CNI result, or `None` until the `ADD` has succeeded.
    pub(crate) result: Option<Value>,
}

impl CacheRecord {
    fn new(network: &NetworkList, attachment: &Attachment, result: Option<Value>) -> Self {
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

    /// Returns the network configuration that `ADD` used, or `None` if it cannot be decoded.
    pub(crate) fn network(&self) -> Option<NetworkList> {
        let json = STANDARD.decode(&self.config).ok()?;
        NetworkList::parse(&json).ok()
    }

    /// Returns the public form of the record, or `None` if its network configuration cannot be decoded.
    pub(crate) fn to_cached(&self) -> Option<CachedAttachment> {
        // An attachment with a malformed result is listed too, because it still awaits its `DEL`.
        let result = self.result.clone().and_then(|result| serde_json::from_value(result).ok());
        Some(CachedAttachment { network: self.network()?, attachment: self.attachment(), result })
    }

    /// Returns the attachment as it was passed to `ADD`.
    pub(crate) fn attachment(&self) -> Attachment {
        let bare = Attachment::new(&*self.container_id, self.netns.clone(), &*self.if_name);
        self.restore_args(&bare)
    }

    /// Returns the attachment `current` with the `CNI_ARGS` and capability arguments that `ADD` used.
    pub(crate) fn restore_args(&self, current: &Attachment) -> Attachment {
        Attachment {
            args: self.cni_args.clone().unwrap_or_else(|| current.args.clone()),
            capability_args: self.capability_args.clone().unwrap_or_default(),
            ..current.clone()
        }
    }

    fn belongs_to(&self, network: &str, attachment: &Attachment) -> bool {
        self.kind == KIND
            && self.network_name == network
            && self.container_id == attachment.container_id
            && self.if_name == attachment.ifname
    }

    fn belongs_to_other(&self, network: &str, attachment: &Attachment) -> bool {
        self.kind == KIND && !self.belongs_to(network, attachment)
    }
}

/// The cache file of one attachment.
#[derive(Clone, Debug)]
pub(crate) struct CacheFile {
    network: String,
    attachment: Attachment,
    path: PathBuf,
    /// The cache file's path as written by earlier releases, which did not escape the file name.
    legacy_path: PathBuf,
}

/// Returns the cache file name of an attachment. Dashes in the container ID and interface name are escaped,
/// so that everything before the last two dashes is the network and names cannot collide. If nothing needs
/// escaping, the name is the one that other CNI runtimes use.
fn file_name(network: &str, container: &str, interface: &str) -> String {
    let escaped = |word: &str| word.replace('%', "%25").replace('-', "%2D");
    format!("{network}-{}-{}", escaped(container), escaped(interface))
}

fn results_dir(config: &Config) -> PathBuf {
    config.cache_dir.join("results")
}

impl CacheFile {
    pub(crate) fn new(config: &Config, network: &str, attachment: &Attachment) -> Self {
        let container = &attachment.container_id;
        let interface = &attachment.ifname;
        Self {
            network: network.to_owned(),
            attachment: attachment.clone(),
            path: results_dir(config).join(file_name(network, container, interface)),
            legacy_path: results_dir(config).join(format!("{network}-{container}-{interface}")),
        }
    }

    /// Writes the cache file atomically and durably. The file must survive a power loss, because IPAM leases
    /// are on disk too.
    pub(crate) async fn write(&self, network: &NetworkList, result: Option<Value>) -> Result<()> {
        let context = format!("caching the result in {}", self.path.display());
        let record = CacheRecord::new(network, &self.attachment, result);
        let foreign = self.read_foreign(&self.path).await;

        let path = self.path.clone();
        let task = tokio::task::spawn_blocking(move || {
            // Another attachment's legacy file may occupy this path; if so, move it to its own escaped name.
            if let Some(foreign) = foreign {
                let name = file_name(&foreign.network_name, &foreign.container_id, &foreign.if_name);
                std::fs::rename(&path, path.with_file_name(name))?;
            }
            write(&path, &serde_json::to_vec(&record)?)
        });
        let written = task.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        written.map_err(Error::io(context))
    }

    /// Returns the cached record, if a readable one exists.
    pub(crate) async fn read(&self) -> Option<CacheRecord> {
        for path in [&self.path, &self.legacy_path] {
            if let Some(record) = read(path).await
                && record.belongs_to(&self.network, &self.attachment)
            {
                return Some(record);
            }
        }
        None
    }

    /// Removes the cached record, even if it is corrupt. Keeps a file that belongs to another attachment.
    pub(crate) async fn remove(&self) -> Result<()> {
        for path in [&self.path, &self.legacy_path] {
            if self.read_foreign(path).await.is_some() {
                continue;
            }

            let removed = ignore_not_found(tokio::fs::remove_file(path).await);
            removed.map_err(Error::io(format!("removing {}", path.display())))?;
        }
        Ok(())
    }

    /// Returns the record at `path` if it belongs to another attachment, which legacy file names allow.
    async fn read_foreign(&self, path: &Path) -> Option<CacheRecord> {
        read(path).await.filter(|record| record.belongs_to_other(&self.network, &self.attachment))
    }
}

/// Reads a record. An unreadable or corrupt one counts as missing, so that `DEL` can still run.
async fn read(path: &Path) -> Option<CacheRecord> {
    let json = tokio::fs::read(path).await.ok()?;
    parse(path, &json)
}

fn parse(path: &Path, json: &[u8]) -> Option<CacheRecord> {
    match serde_json::from_slice(json) {
        Ok(record) => Some(record),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "ignoring corrupt cached CNI result");
            None
        }
    }
}

fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

    // The temporary file cannot collide with a cache file, because no escaped file name ends with this suffix.
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push("%new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&temp_path, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn cache_file_names_are_unique_per_attachment() {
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
