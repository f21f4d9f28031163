//! Runs a full cluster with a custom store and a custom container runtime. As root:
//! `cargo run --example custom_platform -- DATA_DIR`.
//!
//! The cluster has DNS, ingress, network policies and the metrics API, and other machines can join it with
//! `cluster join`.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kube_cluster::machine::{self, CustomBackends, MachineConfig};
use kube_cluster::store_config;
use kube_cluster::wrap::{RuntimeWrapper, StoreWrapper, WrapperAdapter, async_trait};
use kube_node::seam::{ContainerConfig, ContainerId, Runtime, SandboxConfig, SandboxId};
use kube_store::{EmbeddedStore, Store, TxnRequest, TxnResponse};

/// A store wrapper that counts transactions. A store written from scratch implements [`Store`] instead.
#[derive(Debug)]
struct CountingStore {
    inner: EmbeddedStore,
    transactions: AtomicU64,
}

#[async_trait]
impl StoreWrapper for CountingStore {
    fn inner(&self) -> &dyn Store {
        &self.inner
    }

    #[expect(clippy::print_stdout, reason = "an example shows what it does")]
    async fn txn(&self, request: TxnRequest) -> kube_store::Result<TxnResponse> {
        let count = self.transactions.fetch_add(1, Ordering::Relaxed) + 1;
        if count >= 256 && count.is_power_of_two() {
            println!("the store has had {count} transactions");
        }
        self.inner.txn(request).await
    }
}

/// A runtime wrapper that sets the environment variable `PLATFORM` in every container.
struct EnvInjectingRuntime(Arc<dyn Runtime>);

#[async_trait]
impl RuntimeWrapper for EnvInjectingRuntime {
    fn inner(&self) -> &dyn Runtime {
        &*self.0
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> kube_node::Result<ContainerId> {
        let mut config = config.clone();
        config.envs.push(("PLATFORM".into(), "custom".into()));
        self.0.create_container(sandbox, &config, sandbox_config).await
    }
}

fn main() -> ExitCode {
    machine::main(|shutdown| async move {
        let mut config = MachineConfig::new(std::env::args_os().nth(1).unwrap_or("/var/lib/platform".into()));
        config.cluster.ingress_class = vec!["platform".into()];
        config.backends = CustomBackends::default()
            .store(|data_dir| async move {
                let inner = EmbeddedStore::open(data_dir.join("objects"), store_config(None)).await?;
                Ok(Arc::new(WrapperAdapter(CountingStore { inner, transactions: AtomicU64::new(0) }))
                    as Arc<dyn Store>)
            })
            .wrap_runtime(|inner| Arc::new(WrapperAdapter(EnvInjectingRuntime(inner))));
        Ok(machine::run(config, shutdown).await?)
    })
}
