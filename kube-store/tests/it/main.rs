//! Integration tests of the stores, the etcd API server and the etcd client.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod client;
mod client_cert_auth;
mod codegen;
mod conformance;
mod crash;
mod decoders;
mod differential;
mod durable;
mod etcdctl;
mod flawed_stores;
mod gateway;
mod grpc_requests;
mod http_and_tls;
mod instrumented_store;
mod learner_and_leaderless;
mod lock_election;
mod metrics;
mod model;
mod raft;
mod randomized_model;
mod real_etcd;
mod recovery;
mod streams;
mod timers_and_limits;
mod users;
mod watchers;
