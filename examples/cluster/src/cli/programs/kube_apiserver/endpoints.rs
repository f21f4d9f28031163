//! Upstream's flags about several servers of one cluster.

use clap::{Args, ValueEnum};
use kube_api::EndpointReconciler;

/// Which servers the Service `kubernetes` leads to.
#[derive(Args)]
pub(crate) struct EndpointFlags {
    /// Which servers the Service `kubernetes` leads to: those that renew a lease in the store, as many as --apiserver-count says, or those that
    /// somebody else names.
    #[arg(long, value_enum, default_value_t = Reconciler::Lease, value_name = "TYPE")]
    endpoint_reconciler_type: Reconciler,
    /// How many servers there are, for --endpoint-reconciler-type=master-count.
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
