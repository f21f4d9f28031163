//! The `cluster`, `kubelet`, `kube-apiserver` and other binaries as library functions, including flags,
//! logging, signal handling, join, HA and static pods. Requires the `cli` feature. Linux only.
//!
//! | goal | item |
//! |---|---|
//! | offer the command line of `cluster` | [`cluster::CliRunner`] |
//! | run a component under its upstream name | its `main` in [`programs`] |
//! | build a `kube-scheduler` with your own plugins | [`scheduler::main`] |
//! | write a program of your own, with logging, signals and leader election | [`roles::main`], [`roles::lead_with`] |
//! | connect it to a cluster, and serve its health | [`client::connect`], [`health::Health`] |
//!
//! Each `main` installs a rustls provider for the process, unless the program has installed its own before.

pub mod cluster;

pub use kube_cluster_compose::Failure;
pub use kube_cluster_programs::Allocator;

/// API clients from a kubeconfig or from the in-cluster configuration.
pub mod client {
    pub use kube_cluster_programs::client::{connect, find, from_kubeconfig};
}

/// The health and metrics endpoints of a program.
pub mod health {
    pub use kube_cluster_programs::health::{Check, DelegatedAuth, Endpoint, Health};
}

/// The `main` of each component's binary, which accepts upstream's flags.
pub mod programs {
    /// The `cloud-controller-manager` binary.
    pub mod cloud_controller_manager {
        pub use kube_cluster_programs::binaries::cloud_controller_manager::main;
    }

    /// The `etcd` binary.
    pub mod etcd {
        pub use kube_cluster_programs::binaries::etcd::main;
    }

    /// The `etcdctl` binary.
    pub mod etcdctl {
        pub use kube_cluster_programs::binaries::etcdctl::main;
    }

    /// The `kube-apiserver` binary.
    pub mod kube_apiserver {
        pub use kube_cluster_programs::binaries::kube_apiserver::main;
    }

    /// The `kube-controller-manager` binary.
    pub mod kube_controller_manager {
        pub use kube_cluster_programs::binaries::kube_controller_manager::main;
    }

    /// The `kube-proxy` binary.
    pub mod kube_proxy {
        pub use kube_cluster_programs::binaries::kube_proxy::main;
    }

    /// The `kubelet` binary.
    pub mod kubelet {
        pub use kube_cluster_programs::binaries::kubelet::main;
    }
}

/// The `main` of a program of your own: logging, signals and leader election.
pub mod roles {
    pub use kube_cluster_programs::roles::{beside, lead_with, main};
}

/// The `kube-scheduler` binary with your own plugins.
///
/// ```no_run
/// use kube_cluster::kube_sched::framework::Registry;
///
/// fn main() -> std::process::ExitCode {
///     let registry = Registry::default();
///     // Call `registry.register(…)` here for plugins that a KubeSchedulerConfiguration names.
///     kube_cluster::cli::scheduler::main(registry)
/// }
/// ```
pub mod scheduler {
    pub use kube_cluster_programs::scheduler::main;
}
