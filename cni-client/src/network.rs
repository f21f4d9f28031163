//! Network configuration lists (section 1 of the CNI specification), and the requests that are built from them.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::{fs, io};

use encoding_rs::UTF_8;
use serde_json::{Map, Value, json};

use crate::attachment::is_identifier;
use crate::{Attachment, Error, Result};

/// The supported CNI spec versions, oldest first.
pub(crate) const SUPPORTED_VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];

/// The maximum size of a network configuration file, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A network configuration list: a named chain of plugins.
#[doc(alias("NetworkConfigList", "conflist"))]
#[derive(Clone, Debug, PartialEq)]
pub struct NetworkList {
    /// The network's name, unique on the host.
    pub name: String,
    /// The CNI version that its plugins are invoked with.
    pub cni_version: String,
    /// Whether `CHECK` is skipped (`disableCheck`).
    pub disable_check: bool,
    /// Whether `GC` is skipped (`disableGC`).
    pub disable_gc: bool,
    /// The plugin chain, in the order in which `ADD` runs it.
    pub plugins: Vec<Plugin>,
}

/// The configuration of one plugin in a chain.
#[derive(Clone, Debug, PartialEq)]
pub struct Plugin {
    /// The plugin's `type`: the name of its binary.
    pub kind: String,
    /// The plugin's full JSON configuration.
    pub config: Map<String, Value>,
}

impl NetworkList {
    /// Parses a network configuration list. A single-plugin configuration becomes a list with one plugin.
    ///
    /// The JSON is UTF-8, unless a byte order mark selects UTF-16.
    ///
    /// # Errors
    /// [`Error::Invalid`] naming the field that is missing or wrong.
    pub fn parse(json: &[u8]) -> Result<Self> {
        let object: Map<String, Value> = serde_json::from_str(&decode(json)?)
            .map_err(|error| Error::invalid(format!("error parsing configuration list: {error}")))?;

        let Some(name) = object.get("name").and_then(Value::as_str) else {
            return Err(Error::invalid("error parsing configuration list: no name"));
        };
        if !is_identifier(name) {
            return Err(Error::invalid(format!("invalid network name {name:?}")));
        }

        let cni_version = negotiate_version(&object)?;
        let plugins = match object.get("plugins") {
            Some(Value::Array(plugins)) if !plugins.is_empty() => {
                plugins.iter().map(Plugin::parse).collect::<Result<_>>()?
            }
            Some(_) => {
                let message = format!("error parsing configuration list {name}: no plugins in list");
                return Err(Error::invalid(message));
            }
            None => vec![Plugin::parse(&Value::Object(object.clone()))?],
        };

        Ok(Self {
            name: name.to_owned(),
            cni_version,
            disable_check: is_enabled(&object, "disableCheck"),
            disable_gc: is_enabled(&object, "disableGC"),
            plugins,
        })
    }

    /// Loads the first network configuration in a directory: the `.conflist`, `.conf` or `.json` file that sorts first
    /// by name.
    ///
    /// # Errors
    /// [`Error::NotConfigured`] if there is no such file, [`Error::Invalid`] if the first one is invalid.
    pub fn first_in(dir: impl AsRef<Path>) -> Result<Self> {
        let dir = dir.as_ref();
        let Some(path) = config_files(dir)?.into_iter().min() else {
            return Err(Error::NotConfigured { dir: dir.into() });
        };

        let json = read_within_limit(&path).map_err(Error::io(format!("reading {}", path.display())))?;
        match json {
            Some(json) if !json.is_empty() => {
                Self::parse(&json).map_err(|error| Error::invalid(format!("{}: {error}", path.display())))
            }
            _ => Err(Error::invalid(format!("{} is empty or too large", path.display()))),
        }
    }

    /// Whether a plugin of the list declares a capability, such as `portMappings`.
    pub fn has_capability(&self, name: &str) -> bool {
        self.plugins.iter().any(|plugin| plugin.has_capability(name))
    }

    pub(crate) fn is_version_at_least(&self, version: &str) -> bool {
        version_rank(&self.cni_version) >= version_rank(version)
    }

    /// Serializes the list for the result cache.
    pub(crate) fn to_json(&self) -> Value {
        let plugins: Vec<_> = self.plugins.iter().map(|plugin| &plugin.config).collect();
        json!({
            "cniVersion": self.cni_version,
            "name": self.name,
            "disableCheck": self.disable_check,
            "plugins": plugins,
        })
    }
}

impl Plugin {
    fn parse(config: &Value) -> Result<Self> {
        let Value::Object(config) = config else {
            return Err(Error::invalid("plugin configuration is not a JSON object"));
        };

        // The type is joined to the plugin directories, and must not lead out of them.
        let kind = config.get("type").and_then(Value::as_str).unwrap_or_default();
        if kind.is_empty() || kind.contains('/') || kind == ".." {
            return Err(Error::invalid("error parsing configuration: missing or invalid plugin 'type'"));
        }
        Ok(Self { kind: kind.into(), config: config.clone() })
    }

    fn has_capability(&self, name: &str) -> bool {
        self.config.get("capabilities").is_some_and(|capabilities| capabilities[name] == true)
    }

    /// Builds the plugin's stdin: its configuration plus the list's name and version, the `runtimeConfig` for
    /// its declared capabilities, and `prevResult`.
    pub(crate) fn request(
        &self,
        list: &NetworkList,
        attachment: Option<&Attachment>,
        previous: Option<&Value>,
    ) -> Value {
        let mut config = self.config.clone();
        config.remove("capabilities");

        if let Some(attachment) = attachment {
            let mut runtime_config = attachment.capability_args.clone();
            runtime_config.retain(|name, _| self.has_capability(name));
            if !runtime_config.is_empty() {
                config.insert("runtimeConfig".into(), Value::Object(runtime_config));
            }
        }

        config.insert("name".into(), list.name.clone().into());
        config.insert("cniVersion".into(), list.cni_version.clone().into());
        if let Some(previous) = previous {
            config.insert("prevResult".into(), previous.clone());
        }
        Value::Object(config)
    }
}

/// Decodes a configuration strictly. A NUL is the sign of UTF-16 without a byte order mark.
fn decode(json: &[u8]) -> Result<Cow<'_, str>> {
    let (text, encoding, is_malformed) = UTF_8.decode(json);
    if is_malformed || text.contains('\0') {
        return Err(Error::invalid(format!("invalid {}; save the file as UTF-8", encoding.name())));
    }
    Ok(text)
}

/// Reads a boolean field, which may also be written as a string.
fn is_enabled(list: &Map<String, Value>, field: &str) -> bool {
    list.get(field).is_some_and(|value| value == true || value == "true")
}

/// Returns a version's position among the supported ones. An unknown version sorts before all of them.
fn version_rank(version: &str) -> Option<usize> {
    SUPPORTED_VERSIONS.iter().position(|known| *known == version)
}

/// Returns the newest supported CNI version among the list's `cniVersion` and `cniVersions`.
fn negotiate_version(list: &Map<String, Value>) -> Result<String> {
    let single = list.get("cniVersion").and_then(Value::as_str).unwrap_or("0.1.0");
    let mut offered: Vec<&str> = vec![single];
    if let Some(Value::Array(versions)) = list.get("cniVersions") {
        offered.extend(versions.iter().filter_map(Value::as_str));
    }

    match SUPPORTED_VERSIONS.into_iter().rfind(|version| offered.contains(version)) {
        Some(newest) => Ok(newest.to_owned()),
        None => {
            let supported = SUPPORTED_VERSIONS.join(", ");
            Err(Error::invalid(format!("cniVersion {single:?} is not one of {supported}")))
        }
    }
}

/// Lists the network configuration files in `dir`, which may be missing.
fn config_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(Error::Io { context: format!("reading {}", dir.display()), source }),
    };
    Ok(entries.flatten().map(|entry| entry.path()).filter(|path| is_config_file(path)).collect())
}

fn is_config_file(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    matches!(extension, Some("conflist" | "conf" | "json")) && path.is_file()
}

/// Reads a file, or returns `None` if it is larger than [`MAX_FILE_BYTES`].
fn read_within_limit(path: &Path) -> io::Result<Option<Vec<u8>>> {
    if fs::metadata(path)?.len() > MAX_FILE_BYTES {
        return Ok(None);
    }
    fs::read(path).map(Some)
}

#[cfg(test)]
mod tests;
