//! The limit on open files, which bounds the connections of this process.

/// Returns the number of files and sockets that this process may open, or `usize::MAX` if there is no limit.
#[must_use]
pub fn open_file_limit() -> usize {
    #[cfg(unix)]
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        return usize::try_from(limit).unwrap_or(usize::MAX);
    }
    usize::MAX
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn open_file_limit_is_the_soft_limit() {
        let limits = std::fs::read_to_string("/proc/self/limits").unwrap();
        let values = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
        assert_eq!(open_file_limit().to_string(), values.split_whitespace().next().unwrap());
    }
}
