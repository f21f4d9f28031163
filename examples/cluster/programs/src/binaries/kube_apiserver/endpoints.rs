//! The endpoint reconciler flags, for clusters with several API servers.

use clap::{Args, ValueEnum};
use kube_api::EndpointReconciler;

/// Which servers the Service `kubernetes` leads to.
#[derive(Args)]
pub(crate) struct EndpointFlags {
    /// How the endpoints of the Service `kubernetes` are reconciled: from leases in the store, from --apiserver-count, or not at
    /// all.
    #[arg(long, value_enum, default_value_t = ReconcilerType::Lease, value_name = "TYPE")]
    endpoint_reconciler_type: ReconcilerType,
    /// The number of API servers, for --endpoint-reconciler-type=master-count.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..), value_name = "NUMBER")]
    apiserver_count: u16,
}

#[derive(Clone, Copy, ValueEnum)]
enum ReconcilerType {
    Lease,
    MasterCount,
    None,
}

impl EndpointFlags {
    pub(crate) fn reconciler(&self) -> EndpointReconciler {
        match self.endpoint_reconciler_type {
            ReconcilerType::Lease => EndpointReconciler::Lease,
            ReconcilerType::MasterCount => EndpointReconciler::MasterCount(self.apiserver_count.into()),
            ReconcilerType::None => EndpointReconciler::None,
        }
    }
}
