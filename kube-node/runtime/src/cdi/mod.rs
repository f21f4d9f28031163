//! Container Device Interface (CDI) support: vendor spec files describe what a container needs in order to
//! use a device.
//!
//! The spec files (`.json`, `.yaml`) are reread for every container that requests a CDI device, so changes
//! apply from the next container start. Unreadable files are skipped, and listed in the error for a missing
//! device. If a device name occurs twice, the later directory wins; duplicates within one directory fail the
//! containers that request that device.
//!
//! `spec_file` defines the file format, and `resolve` looks up the edits for a container's devices.

mod resolve;
mod spec_file;
#[cfg(test)]
mod tests;

pub(crate) use resolve::resolve_edits;
pub(crate) use spec_file::{CdiHook, CdiMount, ContainerEdits, DeviceNode};
