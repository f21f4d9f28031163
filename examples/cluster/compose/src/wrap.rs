//! Helpers for decorating a [`Store`] or a [`Runtime`] by overriding only some methods: implement
//! [`StoreWrapper`] or [`RuntimeWrapper`], and put it in a [`WrapperAdapter`].
//!
//! Methods that are not overridden delegate directly to the inner value.

pub use async_trait::async_trait;
#[cfg(doc)]
use {kube_node::seam::Runtime, kube_store::Store};

pub use runtime::RuntimeWrapper;
pub use store::StoreWrapper;

/// An adapter that implements [`Store`] for a [`StoreWrapper`], and [`Runtime`] for a [`RuntimeWrapper`].
#[derive(Debug)]
pub struct WrapperAdapter<W>(pub W);

macro_rules! wrapper {
    (
        $(#[$doc:meta])* $wrapper:ident: [$($bounds:tt)*] for $seam:ident
        async { $(fn $async_name:ident(&self $(, $async_argument:ident: $async_type:ty)*) -> $async_output:ty;)* }
        sync { $(fn $name:ident(&self) -> $output:ty;)* }
    ) => {
        $(#[$doc])*
        #[async_trait::async_trait]
        pub trait $wrapper: $($bounds)* {
            /// Returns the wrapped value, to which all methods delegate by default.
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

        // The clippy lint on this impl catches methods that were added to the wrapped trait but not to this
        // wrapper.
        #[warn(clippy::missing_trait_methods)]
        #[async_trait::async_trait]
        impl<W: $wrapper> $seam for super::WrapperAdapter<W> {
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
