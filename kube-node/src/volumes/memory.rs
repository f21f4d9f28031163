//! File systems that live in memory.

use std::{ffi::CString, io, path::Path};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::folder::{Folder, Presence};
use kube_node_host::sys;

use crate::{Error, Result, pod::spec};

/// What an `emptyDir` with a medium is made of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Medium {
    /// `Memory`, with its size in bytes; without one it may take half of the machine's memory.
    Memory(Option<i64>),
    /// `HugePages` of this size.
    HugePages(String),
}

impl Medium {
    /// `HugePages-2Mi`, or `HugePages` of the one size that the pod's containers ask for.
    pub(super) fn huge_pages(medium: &str, pod: &Pod) -> Result<Self> {
        let all = spec::containers(pod);
        let requests =
            all.iter().filter_map(|container| container.spec.resources.as_ref()?.requests.as_ref());
        let mut sizes: Vec<&str> = requests
            .flat_map(|list| list.keys())
            .filter_map(|name| name.strip_prefix("hugepages-"))
            .collect();
        sizes.sort_unstable();
        sizes.dedup();
        let wanted = medium.strip_prefix("HugePages-");
        sizes.retain(|size| wanted.is_none_or(|wanted| wanted == *size));
        match sizes.as_slice() {
            [size] => Ok(Self::HugePages((*size).to_owned())),
            [] => Err(Error::Failed(format!(
                "medium {medium}: hugePages storage requested, but there is no resource request for huge pages"
            ))),
            _ => Err(Error::Failed(format!(
                "medium: {medium} can't be used if container requests multiple huge page sizes"
            ))),
        }
    }

    fn file_system(&self) -> &'static str {
        match self {
            Self::Memory(_) => "tmpfs",
            Self::HugePages(_) => "hugetlbfs",
        }
    }

    fn options(&self, group: Option<u32>) -> String {
        let own = match self {
            Self::Memory(size) => size.map(|size| format!("size={size}")),
            Self::HugePages(size) => Some(format!("pagesize={size}")),
        };
        let group = group.map(|group| format!("mode=3777,gid={group}"));
        own.into_iter().chain(group).collect::<Vec<_>>().join(",")
    }

    /// Mounts it on a directory, with its mode and its group from the first moment. What is mounted there already stays as it is; without root the
    /// directory does.
    pub(super) fn mount(&self, path: &Path, group: Option<u32>) -> Result<()> {
        let kind = self.file_system();
        let done = || -> io::Result<()> {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
            let is_there = Folder::open(parent)?.presence(name)? == Presence::Mounted;
            if is_there || !rustix::process::geteuid().is_root() {
                return Ok(());
            }
            let options = self.options(group);
            let mount = |options: &str| {
                Ok::<_, io::Error>(sys::mount(kind, path, CString::new(options)?.as_c_str())?)
            };
            match self {
                // What is secret stays out of the swap, where the kernel (6.4) can promise that.
                Self::Memory(_) => mount(&format!("noswap,{options}")).or_else(|_| mount(&options)),
                Self::HugePages(_) => mount(&options),
            }
        };
        done().map_err(Error::io(format!("mount {kind} on {}", path.display())))
    }
}
