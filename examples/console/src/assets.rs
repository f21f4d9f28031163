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
    "dom.js",
    "explain.js",
    "health.js",
    "live.js",
    "logs.js",
    "main.js",
    "object.js",
    "pages.js",
    "routes.js",
    "table.js"
];

const MEDIA_TYPES: [(&str, &str); 4] = [
    (".html", "text/html; charset=utf-8"),
    (".css", "text/css; charset=utf-8"),
    (".js", "text/javascript; charset=utf-8"),
    (".svg", "image/svg+xml"),
];

/// Returns the media type and content of the static file at `path`.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let name = path.strip_prefix('/').filter(|name| !name.is_empty()).unwrap_or("index.html");
    let (_, content) = ASSETS.iter().find(|(known, _)| *known == name)?;
    Some((MEDIA_TYPES.iter().find(|(extension, _)| name.ends_with(extension))?.1, content))
}
