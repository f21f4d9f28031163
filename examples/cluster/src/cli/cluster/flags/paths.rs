//! `~` in the values of flags.

use std::any::TypeId;
use std::path::PathBuf;

use clap::Arg;
use clap::builder::{PathBufValueParser, TypedValueParser};
use kube_cluster_compose::Failure;
use kube_cluster_machine::Runtime;
use kube_cluster_programs::home;

/// Whether a flag's values have this type.
pub(crate) fn takes<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Makes a flag that names a path expand `~`. It goes by the type, so that a new flag cannot be forgotten.
pub(crate) fn with_home_expansion(arg: Arg) -> Arg {
    if takes::<PathBuf>(&arg) && !arg.is_positional() {
        let absolute = |path: PathBuf| std::path::absolute(home::expand(&path)?);
        arg.value_parser(PathBufValueParser::new().try_map(absolute))
    } else if takes::<Runtime>(&arg) {
        arg.value_parser(runtime)
    } else {
        arg
    }
}

fn runtime(text: &str) -> Result<Runtime, Failure> {
    Ok(match text.parse()? {
        Runtime::Cri(socket) => Runtime::Cri(home::expand(&socket)?),
        other => other,
    })
}
