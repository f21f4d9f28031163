//! The embedded runtime's image store. Images are fetched and unpacked once, and shared by all containers.
//!
//! [`ImageStore`] implements [`ImageService`](kube_node_seam::ImageService). Images come from registries
//! ([`pull`](kube_node_seam::ImageService::pull), configured by [`RegistryAccess`]), from OCI layouts and
//! `docker save` archives ([`ImageStore::load`], [`ImportFolder`]), and from host files
//! ([`ImageStore::build`], which avoids copying and suits binaries that run themselves in containers).
//! Archives and layers may be compressed with gzip or Zstandard.
//!
//! Each layer is extracted once into its own immutable directory, and containers stack these directories with
//! overlayfs. A pull fetches only the missing layers, several in parallel, and extracts each while it
//! downloads. Concurrent pulls share work, and interrupted pulls resume. The same archive on different lower
//! layers is a different layer, because its implicit directories inherit their metadata from them.
//!
//! | module | purpose |
//! |---|---|
//! | [`normalize`] | image name normalization: `nginx` means `docker.io/library/nginx:latest` |
//! | `store`, `record` | the image store and each image's metadata |
//! | `index` | the on-disk image index |
//! | `stack`, `weak_map`, `scratch` | creating an image's missing layers, each only once |
//! | [`SharedLayers`] | layers that several stores use at once |
//! | `layer` | layer extraction, hardened against malicious archives |
//! | `disk_space`, `memory_limits`, `zstd_slots` | the disk space and memory that pulls may take |
//! | `gc`, `file_names` | garbage collection, of the store's own files only |
//! | `document` | OCI manifests, image configs and platforms |
//! | `import`, `layout`, `import_dir` | importing OCI layouts and archives |
//! | `registry` | the registry client |
//! | `pull`, [`Progress`] | image pulls and their progress |
//! | `build` | building images from host files |
//! | `elf` | finding the shared libraries that a binary needs |

mod build;
mod disk_space;
mod document;
mod download_limits;
mod elf;
pub(crate) mod file_names;
mod gc;
mod import;
mod import_dir;
mod index;
mod layer;
mod layout;
mod memory_limits;
mod pull;
mod record;
mod registry;
mod scratch;
mod shared_layers;
mod stack;
mod store;
mod weak_map;
mod zstd_slots;

pub use build::{ImageFile, Source};
pub use elf::program_files;
pub use import_dir::ImportFolder;
pub use kube_node_seam::image_name::normalize;
pub use kube_node_seam::progress::Progress;
pub(crate) use layer::clean as clean_path;
pub(crate) use record::nullable;
pub use record::{Image, ImageConfig};
pub use registry::RegistryAccess;
pub use shared_layers::SharedLayers;
pub use store::ImageStore;
