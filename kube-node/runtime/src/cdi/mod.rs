//! Devices by the Container Device Interface: files of their vendors say what a container needs to use them.
//!
//! The files (`.json`, `.yaml`) are read for every container that has such a device, so what changes in them counts from the next start on. One that
//! cannot be read is passed over, and named where a device is missing. Of devices with one name the one in the later folder counts; two in one
//! folder are an error for who asks for them.
//!
//! `document` is what a file says, and `find` gets it for a container's devices.

mod document;
mod find;
#[cfg(test)]
mod tests;

pub(crate) use document::{DeviceNode, Edits, Hook, Mount};
pub(crate) use find::edits;
