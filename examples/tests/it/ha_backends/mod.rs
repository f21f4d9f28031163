//! Three control plane nodes and a worker keep every acknowledged write while any one machine dies, over
//! each backend. `.ci/long ha_etcd ha_containerd ha_store` runs these tests.

mod cluster;
mod containerd;
mod etcd;
mod machine;
mod network;
mod shell;
mod store;
mod writer;
