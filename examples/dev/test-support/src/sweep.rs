/// Returns how many seeds, faults or simulated hours a test covers: `full` if `FULL_SWEEPS` is set, as in
/// `.ci/long sweeps`, and otherwise `sample`.
pub fn sweep_size<T>(sample: T, full: T) -> T {
    if std::env::var_os("FULL_SWEEPS").is_some() { full } else { sample }
}
