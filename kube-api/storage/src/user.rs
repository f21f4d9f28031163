//! Users.

use std::collections::BTreeMap;

/// Somebody who asks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The name: `system:kube-scheduler`.
    pub name: String,
    /// The uid; only service accounts have one.
    pub uid: String,
    /// The groups.
    pub groups: Vec<String>,
    /// Whatever else is known.
    pub extra: BTreeMap<String, Vec<String>>,
}

#[doc(hidden)]
pub const AUTHENTICATED: &str = "system:authenticated";

impl User {
    /// A user of these groups and `system:authenticated`.
    pub fn new(name: impl Into<String>, groups: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut groups: Vec<String> = groups.into_iter().map(Into::into).collect();
        if !groups.iter().any(|g| g == AUTHENTICATED) {
            groups.push(AUTHENTICATED.to_owned());
        }
        Self { name: name.into(), groups, ..Self::default() }
    }

    /// One who may do everything.
    pub fn admin() -> Self {
        Self::new("kubernetes-admin", ["system:masters"])
    }

    /// The server itself.
    #[doc(hidden)]
    pub fn server() -> Self {
        Self::new("system:apiserver", ["system:masters"])
    }

    /// Somebody unknown.
    pub fn anonymous() -> Self {
        Self {
            name: "system:anonymous".to_owned(),
            groups: vec!["system:unauthenticated".to_owned()],
            ..Self::default()
        }
    }

    /// Whether the user is in this group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }
}

/// A user that the caller in this process vouches for. It travels in the request's extensions, which nothing on the wire
/// can set.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct InProcess(pub User);
