//! Scripts that build images from the host's static busybox, since the machines reach no registry.

/// An image of [`sleeping_archive`] whose tag does not make the kubelet pull it.
pub(crate) const PAUSE: &str = "localhost/pause:1";

/// Writes the build context `app` of a web server that answers `hello` on port 5432.
pub(crate) const WRITE_APP: &str = r#"
mkdir app
cp "$(command -v busybox)" app/
echo hello >app/index.html
printf '%s\n' 'FROM scratch' 'COPY busybox index.html /' 'CMD ["/busybox", "httpd", "-f", "-p", "5432"]' >app/Dockerfile
"#;

/// Writes `image.tar` with one image that sleeps, for both sandboxes and containers.
pub(crate) fn sleeping_archive() -> String {
    let archive = archive(&[crate::cluster::IMAGE, PAUSE], r#"{"Cmd": ["/bin/sleep", "1000000"]}"#);
    format!("install -D \"$(command -v busybox)\" layer/bin/sleep\n{archive}")
}

/// Packs the directory `layer` into `image.tar`. The shell expands variables in the JSON of `config`.
pub(crate) fn archive(tags: &[&str], config: &str) -> String {
    format!(
        r#"tar -C layer -cf layer.tar .
cat >config.json <<JSON
{{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {config},
 "rootfs": {{"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c -64)"]}}}}
JSON
echo '[{{"Config": "config.json", "RepoTags": {tags:?}, "Layers": ["layer.tar"]}}]' >manifest.json
tar -cf image.tar config.json manifest.json layer.tar"#
    )
}
