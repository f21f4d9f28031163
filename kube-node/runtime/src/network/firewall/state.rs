//! The findings about a host firewall.

use std::fmt;

/// The state of one host firewall with respect to pod traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FirewallState {
    /// The firewall allows pod traffic.
    Open {
        /// The firewall's name, such as `ufw`.
        firewall: String,
        /// A human-readable description of the rules that allow the traffic.
        rules: String,
    },
    /// The firewall may drop pod traffic.
    Blocked {
        /// The name of the firewall or of its nftables chain.
        firewall: String,
        /// Whether [`Firewall::open`](super::Firewall::open) supports this firewall.
        can_open: bool,
        /// The reason that updating the firewall failed, or empty if no update was attempted.
        cause: String,
        /// The shell commands that would allow pod traffic.
        remedy: String,
    },
}

impl fmt::Display for FirewallState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open { firewall, rules } => write!(f, "{firewall}: {rules}"),
            Self::Blocked { firewall, cause, remedy, .. } => {
                let cause = if cause.is_empty() { String::new() } else { format!(" ({cause})") };
                write!(f, "{firewall} may drop the traffic of pods{cause}; to allow it: {remedy}")
            }
        }
    }
}

impl FirewallState {
    /// Returns the firewall's name and the cause, if an update has failed.
    pub(super) fn failure(&self) -> Option<(&str, &str)> {
        match self {
            Self::Blocked { firewall, cause, .. } if !cause.is_empty() => Some((firewall, cause)),
            _ => None,
        }
    }
}
