//! A container's seccomp filter.

use serde::{Deserialize, Serialize};

/// A container's seccomp filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Seccomp {
    /// The action for system calls that match no rule.
    pub default_action: SeccompAction,
    /// The errno that the default action returns. Defaults to `EPERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_errno_ret: Option<u32>,
    /// The architectures allowed in addition to the native one, as `SCMP_ARCH_…`.
    #[serde(default)]
    pub architectures: Vec<String>,
    /// Flags for the `seccomp` system call, as `SECCOMP_FILTER_FLAG_…`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<String>,
    /// The rules. For each system call, the first rule whose argument conditions match wins, or else the
    /// first unconditional rule.
    #[serde(default)]
    pub syscalls: Vec<Syscall>,
}

/// A seccomp rule for a set of system calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Syscall {
    /// The system calls that the rule matches. Names unknown on this host are skipped.
    pub names: Vec<String>,
    pub action: SeccompAction,
    /// The errno that the action returns. Defaults to `EPERM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub errno_ret: Option<u32>,
    /// Argument conditions, which must all match. If two conditions refer to the same argument, any match suffices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<SeccompArg>,
}

/// A seccomp condition on a system call argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SeccompArg {
    /// The zero-based index of the argument.
    pub index: u32,
    /// The value to compare the argument with, or the mask for [`SeccompOperator::MaskedEqual`].
    pub value: u64,
    /// The value to compare the masked argument with, for [`SeccompOperator::MaskedEqual`].
    #[serde(default)]
    pub value_two: u64,
    pub op: SeccompOperator,
}

/// A comparison operator for a system call argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
