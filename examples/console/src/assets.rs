//! The console's embedded static files.

macro_rules! assets {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("../assets/", $name)))),*] };
}

const ASSETS: &[(&str, &str)] = assets![
    "index.html",
    "icon.svg",
    "style.css",
    "actions.js",
    "api.js",
    "columns.js",
    "dom.js",
    "editor.js",
    "explain.js",
    "findings.js",
    "health.js",
    "live.js",
    "logs.js",
    "machines.js",
    "main.js",
    "menu.js",
    "object.js",
    "pages.js",
    "permissions.js",
    "routes.js",
    "summary.js",
    "table.js",
    "terminal.js",
    "usage.js",
    "workload-logs.js",
    "vendor/LICENSE.txt",
    "vendor/addon-fit.mjs",
    "vendor/xterm.css",
    "vendor/xterm.mjs"
];

const MEDIA_TYPES: [(&str, &str); 6] = [
    (".html", "text/html; charset=utf-8"),
    (".css", "text/css; charset=utf-8"),
    (".js", "text/javascript; charset=utf-8"),
    (".mjs", "text/javascript; charset=utf-8"),
    (".svg", "image/svg+xml"),
    (".txt", "text/plain; charset=utf-8"),
];

/// Returns the media type and content of the static file at `path`.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let name = match path.strip_prefix('/') {
        None | Some("") => "index.html",
        Some(name) => name,
    };

    let (_, content) = ASSETS.iter().copied().find(|(asset, _)| *asset == name)?;
    let (_, media_type) = MEDIA_TYPES.into_iter().find(|(extension, _)| name.ends_with(extension))?;
    Some((media_type, content))
}
