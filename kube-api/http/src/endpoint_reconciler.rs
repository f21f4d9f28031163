//! The choice of how API servers list themselves as endpoints.

/// Selects how the endpoints of the `kubernetes` Service are maintained, like upstream's
/// `--endpoint-reconciler-type` flag. A server whose [`advertise_address`](crate::config::Config::advertise_address)
/// is a loopback address is never listed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EndpointReconciler {
    /// Lists the servers that renew a lease in the store. A crashed server is removed after 15 to 25 seconds.
    #[default]
    Lease,
    /// Lists up to this many of the servers that have added themselves, without checking that they are still alive.
    MasterCount(usize),
    /// Disables the reconciler, so that the endpoints can be managed externally.
    None,
}
