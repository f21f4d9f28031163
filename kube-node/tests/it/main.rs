//! Integration tests of `kube-node`.

mod cni;
mod cri;
mod embedded;
mod fake;
mod flaws;
mod kubectl;
mod server;
