//! A container's seccomp filter. `linux.seccomp` is in `config.json` but has no field in `Spec`.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Spec;

/// A container's seccomp filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[doc(hidden)]
pub struct Seccomp {
    /// The action for system calls that match no rule.
    #[doc(hidden)]
    pub default_action: SeccompAction,
    /// The errno that the default action returns. Defaults to `EPERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub default_errno_ret: Option<u32>,
    /// The architectures allowed in addition to the native one, as `SCMP_ARCH_…`.
    #[serde(default)]
    #[doc(hidden)]
    pub architectures: Vec<String>,
    /// Flags for the `seccomp` system call, as `SECCOMP_FILTER_FLAG_…`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub flags: Vec<String>,
    /// The rules. For each system call, the first rule whose argument conditions match wins, or else the
    /// first unconditional rule.
    #[serde(default)]
    #[doc(hidden)]
    pub syscalls: Vec<Syscall>,
}

impl Seccomp {
    /// Serializes `spec` to `config.json`, adding the seccomp filter if there is one.
    #[doc(hidden)]
    pub fn serialize_config(spec: &Spec, filter: Option<&Self>) -> serde_json::Result<Vec<u8>> {
        let mut config = serde_json::to_value(spec)?;
        if let (Some(Value::Object(linux)), Some(filter)) = (config.get_mut("linux"), filter) {
            linux.insert("seccomp".to_owned(), serde_json::to_value(filter)?);
        }
        serde_json::to_vec(&config)
    }

    /// Reads the seccomp filter, if any, from a serialized `config.json`.
    #[doc(hidden)]
    pub fn from_config(config: &[u8]) -> serde_json::Result<Option<Self>> {
        #[derive(Deserialize)]
        struct SeccompSpecFragment {
            linux: SeccompLinuxFragment,
        }
        #[derive(Deserialize)]
        struct SeccompLinuxFragment {
            seccomp: Option<Seccomp>,
        }
        Ok(serde_json::from_slice::<SeccompSpecFragment>(config)?.linux.seccomp)
    }
}

/// A seccomp rule for a set of system calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[doc(hidden)]
pub struct Syscall {
    /// The system calls that the rule matches. Names unknown on this host are skipped.
    #[doc(hidden)]
    pub names: Vec<String>,
    #[doc(hidden)]
    pub action: SeccompAction,
    /// The errno that the action returns. Defaults to `EPERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub errno_ret: Option<u32>,
    /// Argument conditions, which must all match. If two conditions refer to the same argument, any match suffices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub args: Vec<SeccompArg>,
}

/// A seccomp condition on a system call argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[doc(hidden)]
pub struct SeccompArg {
    /// The zero-based index of the argument.
    #[doc(hidden)]
    pub index: u32,
    /// The value to compare the argument with, or the mask for [`SeccompOperator::MaskedEqual`].
    #[doc(hidden)]
    pub value: u64,
    /// The value to compare the masked argument with, for [`SeccompOperator::MaskedEqual`].
    #[serde(default)]
    #[doc(hidden)]
    pub value_two: u64,
    #[doc(hidden)]
    pub op: SeccompOperator,
}

/// A comparison operator for a system call argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum SeccompOperator {
    #[serde(rename = "SCMP_CMP_NE")]
    NotEqual,
    #[serde(rename = "SCMP_CMP_LT")]
    Less,
    #[serde(rename = "SCMP_CMP_LE")]
    LessOrEqual,
    #[serde(rename = "SCMP_CMP_EQ")]
    Equal,
    #[serde(rename = "SCMP_CMP_GE")]
    GreaterOrEqual,
    #[serde(rename = "SCMP_CMP_GT")]
    Greater,
    #[serde(rename = "SCMP_CMP_MASKED_EQ")]
    MaskedEqual,
}

/// The seccomp action for a system call. User-space notification (`SCMP_ACT_NOTIFY`) is not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum SeccompAction {
    #[serde(rename = "SCMP_ACT_KILL", alias = "SCMP_ACT_KILL_THREAD")]
    KillThread,
    #[serde(rename = "SCMP_ACT_KILL_PROCESS")]
    KillProcess,
    #[serde(rename = "SCMP_ACT_TRAP")]
    Trap,
    #[serde(rename = "SCMP_ACT_ERRNO")]
    Errno,
    #[serde(rename = "SCMP_ACT_TRACE")]
    Trace,
    #[serde(rename = "SCMP_ACT_LOG")]
    Log,
    #[serde(rename = "SCMP_ACT_ALLOW")]
    Allow,
}
