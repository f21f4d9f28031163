//! Devices that plugins of the node give to containers, by upstream's protocol `v1beta1`.
//!
//! A plugin registers on a socket in the kubelet's folder, or is found in the folder of [`plugins`](crate::plugins), and lists its devices from then on; the node tells how many there are. A new pod gets those
//! that it asks for when the node takes it, from one NUMA node where that has enough, and keeps them over restarts of containers and of the kubelet.
//!
//! `messages` are the protocol's, `name` says what resources may be called, `plugin` speaks to a plugin, `registration` listens; `choice` picks
//! devices, `manager` remembers whose they are, and `view` tells others.

mod choice;
mod manager;
mod messages;
mod name;
mod plugin;
mod registration;
#[cfg(test)]
mod tests;
mod view;

pub(crate) use manager::Devices;
pub(crate) use view::View;
