//! Memory-backed filesystems: tmpfs and hugetlbfs.

use std::{ffi::CString, io, path::Path};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::safe_dir::{DirEntryState, SafeDir};
use kube_node_host::sys;

use crate::{Error, Result, pod::spec};

/// The storage medium of an `emptyDir` that is not on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EmptyDirMedium {
    /// The `Memory` medium, with its size in bytes. Without a size, tmpfs may use half of the machine's memory.
    Memory(Option<i64>),
    /// The `HugePages` medium, with its page size.
    HugePages(String),
}

impl EmptyDirMedium {
    /// Parses a medium such as `HugePages-2Mi`. Plain `HugePages` means the single page size that the pod or its
    /// containers request.
    pub(super) fn huge_pages(medium: &str, pod: &Pod) -> Result<Self> {
        let all = spec::containers(pod);
        let pod_level = pod.spec.iter().flat_map(|spec| &spec.resources);
        let resources = all.iter().flat_map(|container| &container.spec.resources).chain(pod_level);
        let requests = resources.filter_map(|resources| resources.requests.as_ref());
        let mut sizes: Vec<&str> = requests
            .flat_map(|list| list.keys())
            .filter_map(|name| name.strip_prefix("hugepages-"))
            .collect();
        sizes.sort_unstable();
        sizes.dedup();
        let requested = medium.strip_prefix("HugePages-");
        sizes.retain(|size| requested.is_none_or(|requested| requested == *size));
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
        let mut options = Vec::new();
        match self {
            Self::Memory(None) => {}
            Self::Memory(Some(size)) => options.push(format!("size={size}")),
            Self::HugePages(size) => options.push(format!("pagesize={size}")),
        }
        if let Some(group) = group {
            options.push(format!("mode=3777,gid={group}"));
        }
        options.join(",")
    }

    /// Mounts the filesystem on a directory, with its mode and group set as mount options. Does nothing if
    /// something is already mounted there or the kubelet is not root.
    pub(super) fn mount(&self, path: &Path, group: Option<u32>) -> Result<()> {
        self.try_mount(path, group).map_err(Error::io(format!(
            "mount {} on {}",
            self.file_system(),
            path.display()
        )))
    }

    fn try_mount(&self, path: &Path, group: Option<u32>) -> io::Result<()> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        let is_mounted = SafeDir::open(parent)?.entry_state(name)? == DirEntryState::Mounted;
        if is_mounted || !rustix::process::geteuid().is_root() {
            return Ok(());
        }

        let options = self.options(group.filter(|id| kube_node_host::user_namespace::has_gid(*id)));
        if let Self::Memory(_) = self {
            // Keep secrets out of swap where the kernel supports `noswap` (since 6.4).
            let mounted = sys::mount(self.file_system(), path, &CString::new(format!("noswap,{options}"))?);
            if mounted.is_ok() {
                return Ok(());
            }
        }
        Ok(sys::mount(self.file_system(), path, &CString::new(options)?)?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn huge_pages_medium_takes_its_size_from_pod_level_requests() {
        let spec =
            json!({"containers": [{"name": "c"}], "resources": {"requests": {"hugepages-2Mi": "4Mi"}}});
        let pod: Pod = from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        assert_eq!(
            EmptyDirMedium::huge_pages("HugePages", &pod).unwrap(),
            EmptyDirMedium::HugePages("2Mi".into())
        );
    }
}
