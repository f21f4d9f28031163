use std::io;

/// Repeats a system call that a signal has interrupted.
///
/// Linux never restarts a read from a socket that has a timeout, and any thread may get the `SIGCHLD` of
/// another test's child process.
///
/// # Errors
/// Returns the first error other than [`io::ErrorKind::Interrupted`].
pub fn retry_on_interrupt<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
