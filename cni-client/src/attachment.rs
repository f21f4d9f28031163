//! The runtime parameters of a CNI operation, and their validation.

use std::path::PathBuf;

use serde_json::{Map, Value};

use crate::{Error, Result};

/// Linux's `IFNAMSIZ`, without the final NUL.
const MAX_IFNAME_BYTES: usize = 15;

/// One container's interface on one network: the runtime parameters of section 2 of the CNI specification.
#[doc(alias = "RuntimeConf")]
#[derive(Clone, Debug, PartialEq)]
pub struct Attachment {
    /// The container ID (`CNI_CONTAINERID`), unique while the container is attached.
    pub container_id: String,
    /// The network namespace path (`CNI_NETNS`). Empty for a `DEL` after the namespace has been deleted.
    pub netns: PathBuf,
    /// The interface name inside the namespace (`CNI_IFNAME`), at most 15 bytes.
    pub ifname: String,
    /// Extra arguments (`CNI_ARGS`), such as `K8S_POD_NAME`.
    pub args: Vec<(String, String)>,
    /// Capability arguments (`portMappings`, `bandwidth`, `dns`, …), passed to the plugins that declare the capability.
    pub capability_args: Map<String, Value>,
}

impl Attachment {
    /// Creates an attachment without extra arguments.
    pub fn new(
        container_id: impl Into<String>,
        netns: impl Into<PathBuf>,
        ifname: impl Into<String>,
    ) -> Self {
        Self {
            container_id: container_id.into(),
            netns: netns.into(),
            ifname: ifname.into(),
            args: Vec::new(),
            capability_args: Map::new(),
        }
    }

    /// Formats `CNI_ARGS` as `key=value` pairs joined by semicolons.
    pub(crate) fn cni_args(&self) -> String {
        self.args.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(";")
    }

    /// Validates the container ID, interface name and arguments against the CNI specification, before they
    /// are used in file paths and environment variables.
    pub(crate) fn validate(&self) -> Result<()> {
        if !is_identifier(&self.container_id) {
            return Err(Error::invalid(format!(
                "container ID {:?} does not match [a-zA-Z0-9][a-zA-Z0-9_.-]*",
                self.container_id
            )));
        }
        if !is_interface_name(&self.ifname) {
            return Err(Error::invalid(format!("invalid interface name {:?}", self.ifname)));
        }

        // `CNI_ARGS` has no escapes for its separators, and an environment variable cannot contain a NUL.
        for (key, value) in &self.args {
            if key.contains(['=', ';', '\0']) || value.contains([';', '\0']) {
                return Err(Error::invalid(format!("invalid CNI_ARGS entry {key:?}")));
            }
        }
        Ok(())
    }
}

fn is_interface_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.len() <= MAX_IFNAME_BYTES
        && !name.contains(|c: char| c == '/' || c == ':' || c.is_whitespace() || c.is_control())
}

/// Returns whether `name` is a valid container ID or network name. Both are used in file names.
pub(crate) fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attachment_rejects_invalid_container_id_ifname_and_args() {
        let cases = [
            ("a", "eth0", true),
            ("", "eth0", false),
            ("../../etc", "eth0", false),
            ("a b", "eth0", false),
            ("a", "", false),
            ("a", "..", false),
            ("a", "sixteen-bytes-xx", false),
            ("a", "et/h0", false),
            ("a", "et h0", false),
        ];
        for (id, ifname, good) in cases {
            assert_eq!(Attachment::new(id, "/ns", ifname).validate().is_ok(), good, "{id:?} {ifname:?}");
        }
        let mut attachment = Attachment::new("a", "/ns", "eth0");
        attachment.args.push(("A".into(), "1;B=2".into()));
        assert!(attachment.validate().is_err());
    }
}
