//! Which system calls a container may make: `linux.seccomp`, which a specification can have besides its fields.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Spec;

/// A container's filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[doc(hidden)]
pub struct Seccomp {
    /// What happens to a call that no rule is about.
    #[doc(hidden)]
    pub default_action: Action,
    /// The error number of the default action; that of "not permitted" when unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub default_errno_ret: Option<u32>,
    /// The calling conventions that programs may use besides the machine's own, as `SCMP_ARCH_…`.
    #[serde(default)]
    #[doc(hidden)]
    pub architectures: Vec<String>,
    /// Flags for the kernel, as `SECCOMP_FILTER_FLAG_…`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub flags: Vec<String>,
    /// The rules. Of those about one call, the first with conditions that hold decides, else the first without conditions.
    #[serde(default)]
    #[doc(hidden)]
    pub syscalls: Vec<Syscall>,
}

impl Seccomp {
    /// The `config.json` of a container with this filter, if it has one.
    #[doc(hidden)]
    pub fn join(spec: &Spec, filter: Option<&Self>) -> serde_json::Result<Vec<u8>> {
        let mut config = serde_json::to_value(spec)?;
        if let (Some(Value::Object(linux)), Some(filter)) = (config.get_mut("linux"), filter) {
            linux.insert("seccomp".to_owned(), serde_json::to_value(filter)?);
        }
        serde_json::to_vec(&config)
    }

    /// The filter of a `config.json`, if it has one.
    #[doc(hidden)]
    pub fn of(config: &[u8]) -> serde_json::Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Config {
            linux: Linux,
        }
        #[derive(Deserialize)]
        struct Linux {
            seccomp: Option<Seccomp>,
        }
        Ok(serde_json::from_slice::<Config>(config)?.linux.seccomp)
    }
}

/// A rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[doc(hidden)]
pub struct Syscall {
    /// The calls it is about; those that the machine does not know are skipped.
    #[doc(hidden)]
    pub names: Vec<String>,
    #[doc(hidden)]
    pub action: Action,
    /// The error number of the action; that of "not permitted" when unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub errno_ret: Option<u32>,
    /// Conditions, which must all hold; but where two are about one argument, any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub args: Vec<Arg>,
}

/// A condition about an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[doc(hidden)]
pub struct Arg {
    /// Which one, from 0.
    #[doc(hidden)]
    pub index: u32,
    /// What it is compared with; for [`Operator::MaskedEqual`] the mask.
    #[doc(hidden)]
    pub value: u64,
    /// For [`Operator::MaskedEqual`], what the masked argument is compared with.
    #[serde(default)]
    #[doc(hidden)]
    pub value_two: u64,
    #[doc(hidden)]
    pub op: Operator,
}

/// How an argument is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum Operator {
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

/// What happens to a call. Asking another process (`SCMP_ACT_NOTIFY`) is not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum Action {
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
