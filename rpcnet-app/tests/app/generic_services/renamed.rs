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
        phone: Option<Phone>,
        #[serde(default)]
        logins: u32,
    }

    #[derive(Serialize, Deserialize)]
    struct Phone {
        number: String,
    }
}

/// Replaces the worker of `Old` with one of `New`, while clients of both versions make calls.
async fn assert_serves_both_versions<Old: Row, New: Row>() {
    let cluster = new_cluster();
    let old = start_table::<Old>(&cluster, "old").await;
    let new = start_table::<New>(&cluster, "new").await;
    let inventory = cluster.app("inventory").start(async |settings: rpcnet_app::AppBuilder| {
        Ok::<_, rpcnet::AppError>(settings.bind().await?.service(InventoryServer::new(Stock(1))))
    });
    let clients = clients(&cluster, &[&old, &new, &inventory.await.unwrap()]).await;

    let deploy = async {
        tokio::time::sleep(SECOND).await;
        old.drain().await.unwrap();
        tokio::time::sleep(5 * SECOND).await;
    };
    let call = async {
        for (id, client) in (0..).zip(clients.iter().cycle()) {
            RepoClient::<Old, _>::new(client.clone()).delete(id).await.unwrap();
            RepoClient::<Old, _>::new(client.clone()).archive(cluster.request_id()).await.unwrap();
            RepoClient::<New, _>::new(client.clone()).lock(id).await.unwrap();
            tokio::time::sleep(SECOND / 50).await;
        }
    };
    tokio::select! {
        biased;
        () = deploy => {}
        () = call => unreachable!(),
    }

    for client in &clients {
        assert_eq!(reached_tables::<Old>(&cluster, client).await, ["new"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_id_runs_once_for_the_clients_of_both_versions() {
    let cluster = new_cluster();
    let old = start_table::<User>(&cluster, "old").await;
    let early = RepoClient::<Subscriber, _>::new(cluster.app("web").connect().await.unwrap().client());
    let earlier_ids = Vec::from_iter((0..20).map(|_| cluster.request_id()));
    for id in &earlier_ids {
        assert_eq!(early.archive(*id).await.unwrap(), "old");
    }

    let new = start_table::<Subscriber>(&cluster, "new").await;
    let old_repo = RepoClient::<User, _>::new(old.client());
    let new_repo = RepoClient::<Subscriber, _>::new(new.client());
    for id in earlier_ids {
        assert_eq!([early.archive(id).await.unwrap(), new_repo.archive(id).await.unwrap()], ["old"; 2]);
    }

    for _ in 0..20 {
        let id = cluster.request_id();
        assert_eq!([old_repo.archive(id).await.unwrap(), new_repo.archive(id).await.unwrap()], ["old"; 2]);

        let id = cluster.request_id();
        assert_eq!([new_repo.archive(id).await.unwrap(), old_repo.archive(id).await.unwrap()], ["new"; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_call_with_a_copy_of_the_type_needs_no_wait() {
    let cluster = new_cluster();
    let _workers = [start_table::<User>(&cluster, "a").await, start_table::<User>(&cluster, "b").await];
    let client = cluster.app("web").connect().await.unwrap().client().ready_timeout(Duration::ZERO);

    RepoClient::<moved::User, _>::new(client).delete(1).await.unwrap();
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

#[tokio::test(start_paused = true)]
async fn a_client_can_have_a_type_with_only_the_fields_that_it_needs() {
    #[derive(Serialize, Deserialize)]
    struct Contact {
        email: String,
    }

    let cluster = new_cluster();
    let users = start_table::<User>(&cluster, "users").await;
    assert_eq!(reached_tables::<Contact>(&cluster, &users.client()).await, ["users"]);
}
