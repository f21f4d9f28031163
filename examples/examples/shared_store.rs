//! The `cluster` command line over a custom store that several control plane nodes share. As root:
//!
//! ```sh
//! export SHARED_STORE=http://10.0.0.1:2379,http://10.0.0.2:2379    # on each control plane node
//! shared_store                                                     # on the first
//! shared_store token create --print-join-command --control-plane
//! shared_store join ...                                            # on the others, as printed
//! ```
//!
//! Workers do not open the store, so they can join with the stock `cluster`.

use std::process::ExitCode;
use std::sync::Arc;

use kube_cluster::cli::cluster::CliRunner;
use kube_cluster::machine::CustomBackends;
use kube_store::{
    EtcdConfig, EtcdStore, LeaseRequest, LeaseResponse, RangeRequest, RangeResponse, Result, Revision,
    RootedStore, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream, async_trait,
};

/// One tenant's key range on an etcd. A compaction affects all tenants.
///
/// Any database can take its place, if all machines see one order of revisions and each other's changes. Each method
/// begins by validating its request, so that the database sees only valid ones. The API server calls `compact`.
#[derive(Debug)]
struct TenantStore {
    keys: RootedStore,
}

impl TenantStore {
    async fn connect(urls: &str, tenant: &str) -> Result<Self> {
        let etcd = EtcdStore::open(EtcdConfig::new(urls.split(','))).await?;
        Ok(Self { keys: RootedStore::new(Arc::new(etcd), format!("/tenants/{tenant}/")) })
    }
}

#[async_trait]
impl Store for TenantStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        request.validate()?;
        self.keys.range(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        request.validate()?;
        self.keys.txn(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        request.validate()?;
        self.keys.watch(request).await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.keys.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        request.validate()?;
        self.keys.lease(request).await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.keys.status().await
    }
}

fn main() -> ExitCode {
    let backends = CustomBackends::default().store(|_data_dir| async {
        let urls = std::env::var("SHARED_STORE").map_err(|_| "set SHARED_STORE to the URLs of an etcd")?;
        let store = TenantStore::connect(&urls, "example").await?;
        Ok(Arc::new(store) as Arc<dyn Store>)
    });

    CliRunner::new(backends).main()
}
