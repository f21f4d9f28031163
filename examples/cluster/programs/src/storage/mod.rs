//! Files, directories and the store.
//!
//! | module | purpose |
//! |---|---|
//! | `kubeconfig`, `json_file` | atomic changes to small files |
//! | `private_dir`, `dir_lock` | a directory's mode and lock |
//! | `data_dir` | recognizes a machine's data directory and its files |
//! | `state_dir` | opens a component's state directory |
//! | `etcd`, `etcd_member` | the client of an external etcd; an embedded member |
//! | `corruption` | explains a store that cannot be opened |

pub mod corruption;
pub mod data_dir;
pub(crate) mod dir_lock;
pub mod etcd;
pub(crate) mod etcd_member;
#[expect(missing_docs, reason = "internal")]
pub mod json_file;
pub mod kubeconfig;
pub(crate) mod private_dir;
pub mod state_dir;
