//! One module for each part of `.ci/long`.

mod containerd;
mod etcd;
mod status;
mod store;
mod volumes;
