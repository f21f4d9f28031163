//! The messages that a server receives as the seam's values. What these cannot express is [`Error::Invalid`].

mod container;
mod linux;
mod sandbox;
#[cfg(test)]
mod tests;

use cri_client::v1;

pub(super) use container::{STOP_SIGNAL, container};
pub(super) use linux::resources;
pub(super) use sandbox::sandbox;

use crate::{Error, Result};

/// An image's reference, and its name as the user wrote it.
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

fn require(holds: bool, otherwise: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::Invalid(otherwise.to_owned())) }
}

/// The generated getters read an unknown value as the default, which may be the weaker one.
fn known<T: TryFrom<i32>>(field: &str, value: i32) -> Result<T> {
    T::try_from(value).map_err(|_| Error::Invalid(format!("unknown {field} {value}")))
}
