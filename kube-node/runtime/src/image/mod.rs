//! The embedded runtime's images: fetched, unpacked once, shared by every container.
//!
//! [`ImageStore`] implements [`ImageService`](kube_node_seam::ImageService). Images come from registries
//! ([`pull`](kube_node_seam::ImageService::pull), by way of [`RegistryAccess`]), from OCI layouts and `docker save` archives
//! ([`ImageStore::load`], [`ImportFolder`]) and from files of this machine ([`ImageStore::build`], an image without any copying, for programs
//! that run themselves in containers). Archives and layers may be compressed with gzip or Zstandard.
//!
//! A layer is extracted once into a folder of its own and is never changed; containers stack these folders with overlayfs. Pulls fetch only
//! the layers that are missing, several at a time and extracting each while it arrives; those that overlap share the work, and one that was
//! interrupted is resumed. The same archive on other layers is another layer, since folders that it does not name are as they are beneath.
//!
//! | module | what |
//! |---|---|
//! | `name` | image names: `nginx` means `docker.io/library/nginx:latest` |
//! | `store`, `record` | what images there are, and what is kept about each |
//! | `index` | the list of them on disk |
//! | `stack`, `keyed`, `scratch` | making an image's missing layers, each once |
//! | `layer` | extracting a layer, safe against hostile archives |
//! | `garbage` | removing layers |
//! | `document` | manifests, configurations and platforms |
//! | `import`, `layout`, `folder` | OCI layouts and archives |
//! | `registry` | a client of registries |
//! | `pull`, `progress` | images from there |
//! | `provider` | the kubelet's credential provider plugins |
//! | `build` | images made of this machine's files |
//! | `elf` | which shared libraries a program needs |

mod build;
mod document;
mod elf;
mod folder;
mod garbage;
mod import;
mod index;
mod keyed;
mod layer;
mod layout;
mod pull;
mod record;
mod registry;
mod scratch;
mod stack;
mod store;

pub use build::{ImageFile, Source};
pub use elf::program_files;
pub use folder::ImportFolder;
pub use kube_node_seam::image_name::normalize;
pub use kube_node_seam::progress::Progress;
pub use record::{Image, ImageConfig};
pub use registry::RegistryAccess;
pub use store::ImageStore;
