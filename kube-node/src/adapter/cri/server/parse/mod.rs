//! Converts CRI requests to the `Runtime` trait's types. A request that those types cannot express fails with
//! [`Error::Invalid`].

mod container;
mod linux;
mod sandbox;
#[cfg(test)]
mod tests;

use cri_client::v1;

pub(super) use container::{STOP_SIGNAL_ANNOTATION, container};
pub(super) use linux::resources;
pub(super) use sandbox::sandbox;

use crate::{Error, Result};

/// Returns the image reference and the user-specified image name.
pub(super) fn image(from: Option<v1::ImageSpec>) -> Result<(String, String)> {
    let v1::ImageSpec { image, user_specified_image: written, .. } = from.unwrap_or_default();
    require(!image.is_empty(), "no image is named")?;
    Ok((image.clone(), if written.is_empty() { image } else { written }))
}

pub(super) fn port(number: i32) -> Result<u16> {
    u16::try_from(number)
        .ok()
        .filter(|port| *port > 0)
        .ok_or_else(|| Error::Invalid(format!("invalid port {number}")))
}

fn require(condition: bool, message: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(Error::Invalid(message.to_owned())) }
}

/// Parses a protobuf enum and rejects unknown values. The generated getters would return the default instead,
/// which may be the less secure option.
fn parse_enum<T: TryFrom<i32>>(field: &str, value: i32) -> Result<T> {
    T::try_from(value).map_err(|_| Error::Invalid(format!("unknown {field} {value}")))
}
