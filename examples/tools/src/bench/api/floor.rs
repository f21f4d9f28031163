//! What the store behind an API server takes to show a write: no server can show it sooner.

use futures::StreamExt;
use kube_store::{EtcdStore, Store, StoreExt, WatchRequest};
use tokio::time::Instant;

use super::programs::{Program, Server};
use crate::Failure;
use crate::store::compare::{Better, Workload};

const KEY: &str = "/bench";
const WRITES: u32 = 500;

pub(super) struct Floor;

impl Workload<Program> for Floor {
    type Ready = Server;

    fn figures(&self) -> Vec<(String, Better)> {
        vec![("store-alone-delay-us".into(), Better::Less)]
    }

    async fn prepare(&self, program: &Program) -> Result<Server, Failure> {
        Server::start(program).await
    }

    async fn sample(&self, server: &mut Server) -> Result<Vec<f64>, Failure> {
        let store = EtcdStore::connect(&server.store).await?;
        let mut watch = store.watch(WatchRequest::key(KEY)).await?;
        let started = Instant::now();
        for _ in 0..WRITES {
            store.put(KEY, vec![b'x'; 1024]).await?;
            while watch.next().await.ok_or("the watch has ended")??.events.is_empty() {}
        }
        Ok(vec![started.elapsed().as_secs_f64() * 1e6 / f64::from(WRITES)])
    }
}
