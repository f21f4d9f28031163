//! The endpoint reconciler flags, for clusters with several API servers.

use clap::{Args, ValueEnum};
use kube_api::EndpointReconciler;

/// Flags that control how the endpoints of the `kubernetes` Service are reconciled.
#[derive(Args)]
pub(crate) struct EndpointFlags {
    /// How the endpoints of the Service `kubernetes` are reconciled: from leases in the store, from --apiserver-count, or not at
    /// all.
    #[arg(long, value_enum, default_value_t = EndpointReconcilerType::Lease, value_name = "TYPE")]
    endpoint_reconciler_type: EndpointReconcilerType,
    /// The number of API servers, for --endpoint-reconciler-type=master-count.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..), value_name = "NUMBER")]
    apiserver_count: u16,
}

#[derive(Clone, Copy, ValueEnum)]
enum EndpointReconcilerType {
    Lease,
    MasterCount,
    None,
}

impl EndpointFlags {
    pub(crate) fn reconciler(&self) -> EndpointReconciler {
        match self.endpoint_reconciler_type {
            EndpointReconcilerType::Lease => EndpointReconciler::Lease,
            EndpointReconcilerType::MasterCount => {
                EndpointReconciler::MasterCount(self.apiserver_count.into())
            }
            EndpointReconcilerType::None => EndpointReconciler::None,
        }
    }
}
