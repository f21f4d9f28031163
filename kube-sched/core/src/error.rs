//! The crate's error type, for failures outside the scheduling algorithm.

use crate::field_error::{FieldError, format_errors};

/// Errors of this crate, grouped by what the caller can do about them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is invalid; fix it and restart.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// A profile or configuration names a plugin that the registry does not have.
    #[error("no plugin named {0:?} is registered")]
    UnknownPlugin(String),
    /// A plugin rejected its arguments.
    #[error("invalid arguments for plugin {plugin}: {}", format_errors(complaints))]
    PluginArgs {
        /// The plugin's name.
        plugin: String,
        /// The validation errors, with field paths relative to the arguments.
        complaints: Vec<FieldError>,
    },
    /// Decoding or encoding failed for a scheduler configuration, or for an object passed to an extender or a
    /// benchmark.
    #[error("failed to decode document")]
    Decode(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A quantity such as `100m` or `1Gi` is malformed; the object that holds it is at fault.
    #[error("invalid quantity {0:?}")]
    Quantity(String),
    /// An API server would reject the object, or admission needs a class that is unknown; correct the object, or
    /// supply the class.
    #[error("{object} is rejected: {reason}")]
    Rejected {
        /// The object's kind and name.
        object: String,
        /// The cause.
        reason: String,
    },
    /// A simulation was asked about a node that it does not have.
    #[error("there is no node {0:?}")]
    UnknownNode(String),
    /// A simulation needs a copy of a plugin that may have state; implement
    /// [`Plugin::fork`](crate::framework::Plugin::fork).
    #[error("plugin {0:?} may have state, and provides no copy for a fork; implement `Plugin::fork`")]
    UnforkablePlugin(&'static str),
    /// The object no longer exists; do not retry.
    #[error("{0} no longer exists")]
    Gone(String),
    /// The object was modified concurrently; read it again and retry.
    #[error("conflict on {0}")]
    Conflict(String),
    /// A Permit plugin rejected the pod after its node was chosen; retry later.
    #[error("plugin {plugin} rejected the pod: {reason}")]
    Refused {
        /// The plugin's name.
        plugin: &'static str,
        /// The plugin's reason for the rejection.
        reason: String,
    },
    /// The pod's volumes are not ready, and will not be soon; the pod is requeued.
    #[error("binding volumes: {0}")]
    Volumes(String),
    /// A ResourceClaim changed after the node was chosen; the pod is requeued.
    #[error("{0}")]
    Claims(String),
    /// A plugin panicked in the binding cycle; the pod is retried, and the plugin needs fixing.
    #[error("a plugin panicked: {0}")]
    Panicked(String),
    /// An extender call failed; retry later.
    #[error("extender {url}: {reason}")]
    Extender {
        /// The extender's URL.
        url: String,
        /// The extender's error, or why it did not respond.
        reason: String,
    },
    /// An API request failed; retry later.
    ///
    /// Requires the `client` feature of `kube-sched-core`, which `kube-sched` enables.
    #[cfg(feature = "client")]
    #[error("API request failed")]
    Api(#[source] Box<kube::Error>),
}

impl Error {
    pub(crate) fn rejected(kind: &str, name: &str, reason: impl Into<String>) -> Self {
        Self::Rejected { object: format!("{kind} {name:?}"), reason: reason.into() }
    }

    /// Turns [`Error::Gone`] for an object that a pod needs into another error. Left as it is, it would mean that the pod
    /// itself is gone, and the pod would not be requeued.
    #[cfg(feature = "client")]
    pub(crate) fn requeue_if_gone(self, variant: fn(String) -> Self) -> Self {
        if matches!(self, Self::Gone(_)) { variant(self.to_string()) } else { self }
    }

    /// Classifies a client error for the named `object` as [`Error::Gone`], [`Error::Conflict`] or [`Error::Api`].
    #[cfg(feature = "client")]
    pub(crate) fn from_api(object: &str, error: kube::Error) -> Self {
        match &error {
            kube::Error::Api(status) if status.code == 404 => Self::Gone(object.to_owned()),
            kube::Error::Api(status) if status.code == 409 => Self::Conflict(object.to_owned()),
            _ => Self::Api(Box::new(error)),
        }
    }
}
