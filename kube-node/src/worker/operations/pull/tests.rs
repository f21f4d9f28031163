use async_trait::async_trait;
use parking_lot::Mutex;

use super::*;
use crate::{
    Error,
    seam::{ImageUsage, RegistryAuth},
};

/// A fake registry that accepts only one user and records every pull attempt.
#[derive(Default)]
struct PrivateRegistry(Mutex<Vec<String>>);

#[async_trait]
impl ImageService for PrivateRegistry {
    async fn list(&self) -> crate::Result<Vec<ImageStatus>> {
        Ok(Vec::new())
    }

    async fn status(&self, _: &str) -> crate::Result<Option<ImageStatus>> {
        Ok(Some(ImageStatus { size: 7, ..ImageStatus::default() }))
    }

    async fn pull(&self, _: &str, auth: Option<&RegistryAuth>) -> crate::Result<String> {
        let user = auth.map_or("nobody", |auth| &auth.username).to_owned();
        self.0.lock().push(user.clone());
        if user == "right" { Ok("id".to_owned()) } else { Err(Error::Failed(format!("{user} may not"))) }
    }

    async fn remove(&self, _: &str) -> crate::Result<()> {
        Ok(())
    }

    async fn usage(&self) -> crate::Result<ImageUsage> {
        Ok(ImageUsage::default())
    }
}

#[tokio::test]
async fn image_pull_tries_credentials_until_one_is_accepted() {
    for (users, attempted, expected) in [
        (&["wrong", "right", "other"][..], &["wrong", "right"][..], Ok("id")),
        (&["wrong", "other"], &["wrong", "other"], Err("[wrong may not, other may not]")),
        (&["wrong", "wrong"], &["wrong", "wrong"], Err("wrong may not")),
        (&[], &["nobody"], Err("nobody may not")),
    ] {
        let auth = |user: &&str| RegistryAuth { username: (*user).to_owned(), ..RegistryAuth::default() };
        let images = PrivateRegistry::default();
        let auths =
            users.iter().map(|user| PullCredential::from_plugin(auth(user), None)).collect::<Vec<_>>();
        let found = pull_with_intent(&images, &ImagePullManager::default(), "example.com/app", &auths).await;
        let found = found.map_err(|error| error.to_string());
        assert_eq!(found.as_ref().map(|status| &*status.id).map_err(|error| &**error), expected);
        assert_eq!(*images.0.lock(), attempted);
    }
}

#[tokio::test(start_paused = true)]
async fn image_pull_progress_events_back_off() {
    let pull = async {
        for done in 0..30 {
            kube_node_seam::progress::report_simulated(done * 1_000_000, 30_000_000);
            tokio::time::sleep(Duration::from_millis(1100)).await;
        }
    };
    let mut reports = Vec::new();
    with_progress(pull, |progress| reports.push(progress)).await;
    assert_eq!(reports, ["2.0 of 30.0 MB (6%)", "8.0 of 30.0 MB (26%)", "19.0 of 30.0 MB (63%)"]);
    with_progress(tokio::time::sleep(Duration::from_secs(60)), |progress| {
        panic!("{progress} of a CRI runtime")
    })
    .await;
}

#[tokio::test]
async fn rejected_docker_login_falls_back_to_anonymous_pull() {
    let login = PullCredential::from_docker_config(RegistryAuth {
        username: "old".into(),
        ..RegistryAuth::default()
    });
    let images = PrivateRegistry::default();
    pull_with_intent(&images, &ImagePullManager::default(), "example.com/app", &[login]).await.unwrap_err();
    assert_eq!(*images.0.lock(), ["old", "nobody"]);
}
