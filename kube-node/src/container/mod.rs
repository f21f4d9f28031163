//! A container's image, environment, DNS settings, probes, logs and files.

pub(crate) mod dns;
pub(crate) mod env;
pub(crate) mod image;
pub(crate) mod instance_files;
pub(crate) mod interruption;
pub(crate) mod log;
pub(crate) mod ownership;
pub(crate) mod probe;
pub(crate) mod stop;
