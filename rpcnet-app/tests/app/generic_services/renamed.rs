//! Deployments that rename or move a type argument.

use super::*;

mod moved {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct User {
        id: u64,
        email: String,
    }

    /// Also has new fields, and a wider number.
    #[derive(Serialize, Deserialize)]
    pub(super) struct Account {
        id: u128,
        #[serde(alias = "email")]
        address: String,
        phone: Option<String>,
        #[serde(default)]
        logins: u32,
    }
}

/// Replaces the worker of `Old` with one of `New`, while clients of both versions make calls.
async fn assert_serves_both_versions<Old: Row, New: Row>() {
    let cluster = new_cluster();
    let old = start_table::<Old>(&cluster, "old").await;
    let client = cluster.app("shop").connect().await.unwrap().client();
    let (old_repo, new_repo) = (RepoClient::<Old, _>::new(client.clone()), RepoClient::<New, _>::new(client));

    let deploy = async {
        tokio::time::sleep(SECOND).await;
        let new = start_table::<New>(&cluster, "new").await;

        old.drain().await.unwrap();
        tokio::time::sleep(SECOND).await;
        new
    };
    let call = async {
        for id in 0.. {
            for table in [old_repo.delete(id).await, new_repo.delete(id).await] {
                table.unwrap();
            }
            for table in [old_repo.archive(cluster.request_id()).await, new_repo.lock(id).await] {
                table.unwrap();
            }
            tokio::time::sleep(SECOND / 50).await;
        }
    };

    let new = tokio::select! {
        biased;
        new = deploy => new,
        () = call => unreachable!(),
    };
    for client in clients(&cluster, &[&new]).await {
        assert_eq!(reached_tables::<Old>(&client).await, ["new"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renamed_type_is_still_served() {
    assert_serves_both_versions::<User, Subscriber>().await;
}

#[tokio::test(start_paused = true)]
async fn a_moved_type_is_still_served() {
    assert_serves_both_versions::<User, moved::User>().await;
}

#[tokio::test(start_paused = true)]
async fn a_renamed_type_with_further_fields_is_still_served() {
    assert_serves_both_versions::<User, moved::Account>().await;
}

#[tokio::test(start_paused = true)]
async fn a_renamed_type_with_fewer_fields_is_still_served() {
    assert_serves_both_versions::<moved::Account, User>().await;
}
