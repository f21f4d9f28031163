//! The page's files.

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

const TYPES: [(&str, &str); 4] = [
    (".html", "text/html; charset=utf-8"),
    (".css", "text/css; charset=utf-8"),
    (".js", "text/javascript; charset=utf-8"),
    (".svg", "image/svg+xml"),
];

/// The media type and content of the file at a path.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let name = path.strip_prefix('/').filter(|name| !name.is_empty()).unwrap_or("index.html");
    let (_, content) = ASSETS.iter().find(|(known, _)| *known == name)?;
    Some((TYPES.iter().find(|(ending, _)| name.ends_with(ending))?.1, content))
}
