//! Decorators of a [`Store`] or a [`Runtime`] that override only some methods.
//!
//! ```
//! # use kube_cluster_compose as kube_cluster;
//! use std::sync::Arc;
//!
//! use kube_cluster::wrap::{StoreWrapper, Wrapped, async_trait};
//! use kube_store::{MemoryStore, Result, Store, TxnRequest, TxnResponse};
//!
//! #[derive(Debug)]
//! struct Logged(Arc<dyn Store>);
//!
//! #[async_trait]
//! impl StoreWrapper for Logged {
//!     fn inner(&self) -> &dyn Store {
//!         &*self.0
//!     }
//!
//!     async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
//!         println!("{request:?}");
//!         self.0.txn(request).await
//!     }
//! }
//!
//! # #[tokio::main] async fn main() {
//! let store: Arc<dyn Store> = Arc::new(Wrapped(Logged(Arc::new(MemoryStore::new()))));
//! # }
//! ```
//!
//! Every other method goes straight to the inner value, also one that the seam defines by an overridden one, as `exec_sync` by `exec`.

pub use async_trait::async_trait;
#[cfg(doc)]
use {kube_node::seam::Runtime, kube_store::Store};

pub use runtime::RuntimeWrapper;
pub use store::StoreWrapper;

/// Makes a [`StoreWrapper`] a [`Store`], and a [`RuntimeWrapper`] a [`Runtime`].
#[derive(Debug)]
pub struct Wrapped<W>(pub W);

macro_rules! wrapper {
    (
        $(#[$doc:meta])* $wrapper:ident: [$($bounds:tt)*] for $seam:ident
        async { $(fn $async_name:ident(&self $(, $async_argument:ident: $async_type:ty)*) -> $async_output:ty;)* }
        sync { $(fn $name:ident(&self) -> $output:ty;)* }
    ) => {
        $(#[$doc])*
        #[async_trait::async_trait]
        pub trait $wrapper: $($bounds)* {
            /// The wrapped value.
            fn inner(&self) -> &dyn $seam;
            $(
                #[doc = concat!("See [`", stringify!($seam), "::", stringify!($async_name), "`].")]
                async fn $async_name(&self $(, $async_argument: $async_type)*) -> $async_output {
                    self.inner().$async_name($($async_argument),*).await
                }
            )*
            $(
                #[doc = concat!("See [`", stringify!($seam), "::", stringify!($name), "`].")]
                fn $name(&self) -> $output {
                    self.inner().$name()
                }
            )*
        }

        // The lint reports a method that the seam has gained.
        #[warn(clippy::missing_trait_methods)]
        #[async_trait::async_trait]
        impl<W: $wrapper> $seam for super::Wrapped<W> {
            $(async fn $async_name(&self $(, $async_argument: $async_type)*) -> $async_output {
                self.0.$async_name($($async_argument),*).await
            })*
            $(fn $name(&self) -> $output {
                self.0.$name()
            })*
        }
    };
}

mod runtime;
mod store;
