//! The reasons for which a ResourceQuota denies a write.

/// A ResourceQuota denies a write. The message is the one that the client sees.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QuotaError {
    /// The write would raise the usage above a limit. The amounts look like `pods=2,requests.cpu=500m`.
    #[error("exceeded quota: {quota}, requested: {requested}, used: {used}, limited: {limited}")]
    Exceeded {
        /// The name of the quota.
        quota: String,
        /// The amounts that the write adds to the exceeded resources.
        requested: String,
        /// Their usage before the write.
        used: String,
        /// Their limits.
        limited: String,
    },
    /// A pod lacks requests or limits that the quota tracks.
    #[error("failed quota: {quota}: must specify {}", .missing.join("; "))]
    MissingResources {
        /// The name of the quota.
        quota: String,
        /// Each missing resource with the containers that lack it, such as `cpu for: a,b`.
        missing: Vec<String>,
    },
}
