//! Upstream's flags about several servers of one cluster.

use clap::{Args, ValueEnum};
use kube_api::EndpointReconciler;

/// Which servers the Service `kubernetes` leads to.
#[derive(Args)]
pub(crate) struct EndpointFlags {
    /// How the endpoints of the Service `kubernetes` are reconciled: from leases in the store, from --apiserver-count, or not at
    /// all.
    #[arg(long, value_enum, default_value_t = Reconciler::Lease, value_name = "TYPE")]
    endpoint_reconciler_type: Reconciler,
    /// The number of API servers, for --endpoint-reconciler-type=master-count.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..), value_name = "NUMBER")]
    apiserver_count: u16,
}

#[derive(Clone, Copy, ValueEnum)]
enum Reconciler {
    Lease,
    MasterCount,
    None,
}

impl EndpointFlags {
    pub(crate) fn reconciler(&self) -> EndpointReconciler {
        match self.endpoint_reconciler_type {
            Reconciler::Lease => EndpointReconciler::Lease,
            Reconciler::MasterCount => EndpointReconciler::MasterCount(self.apiserver_count.into()),
            Reconciler::None => EndpointReconciler::None,
        }
    }
}
