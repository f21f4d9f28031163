//! The identity of the user behind a request.

use std::collections::BTreeMap;

/// The user who makes a request, like upstream's `user.Info`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The user name, such as `system:kube-scheduler`.
    pub name: String,
    /// The user's UID. Only service accounts have one.
    pub uid: String,
    /// The groups that the user belongs to.
    pub groups: Vec<String>,
    /// Extra attributes supplied by the authenticator.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The group of every authenticated user.
pub const AUTHENTICATED: &str = "system:authenticated";

impl User {
    /// Creates a user in the given groups and in `system:authenticated`.
    pub fn new(name: impl Into<String>, groups: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut groups: Vec<String> = groups.into_iter().map(Into::into).collect();
        if !groups.iter().any(|g| g == AUTHENTICATED) {
            groups.push(AUTHENTICATED.to_owned());
        }
        Self { name: name.into(), groups, ..Self::default() }
    }

    /// Returns a cluster administrator in `system:masters`.
    pub fn admin() -> Self {
        Self::new("kubernetes-admin", ["system:masters"])
    }

    /// Returns `system:apiserver`, the API server's own loopback user.
    pub fn server() -> Self {
        Self::new("system:apiserver", ["system:masters"])
    }

    /// Returns the unauthenticated user `system:anonymous`.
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

/// A user asserted by an in-process caller. It is carried in the request's extensions, which a network client
/// cannot set.
#[derive(Debug, Clone)]
pub struct InProcessUser(pub User);
