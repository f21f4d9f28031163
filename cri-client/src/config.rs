use std::time::Duration;

/// RPC timeouts and the maximum message size of a CRI client.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// Timeout of an ordinary RPC. `RunPodSandbox` gets twice as long, since it sets up the pod network. Default: 2
    /// minutes, the kubelet's `runtimeRequestTimeout`.
    pub request_timeout: Duration,
    /// Timeout of an image pull. Default: 30 minutes; aborting a stalled pull is left to the runtime.
    pub pull_timeout: Duration,
    /// The largest message accepted, in bytes. Default: 16 MiB, the kubelet's limit.
    pub max_message_bytes: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            request_timeout: Duration::from_secs(120),
            pull_timeout: Duration::from_secs(30 * 60),
            max_message_bytes: 16 << 20,
        }
    }
}
