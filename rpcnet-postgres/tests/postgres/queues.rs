//! Calls that wait for a slot, and read their records meanwhile.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_postgres::PostgresStore;
use tokio::task::JoinSet;

use crate::bank::{PATIENCE, patient_settings, start_postgres};

#[rpc_trait]
trait Cards {
    async fn charge(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
}

impl Cards for () {
    async fn charge(&self, _: Uuid, cents: u64) -> rpcnet::Result<u64> {
        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(cents)
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_waiting_call_writes_nothing_and_its_repeat_gets_the_response() {
    let postgres = start_postgres();
    postgres.sql(&PostgresStore::schema());
    postgres.sql(
        "CREATE SEQUENCE inserts;
         CREATE FUNCTION count_insert() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('inserts'); RETURN NULL; END $$;
         CREATE TRIGGER counts AFTER INSERT ON rpcnet.records FOR EACH ROW EXECUTE FUNCTION count_insert()",
    );

    let mut callers = Vec::new();
    for _ in 0..2 {
        let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
        let server =
            Server::builder().service(CardsServer::new(())).store(store).slots("cards", 4, ["Cards/charge"]);
        callers
            .push(CardsClient::new(server.in_process().unwrap()).with(CallOptions::new().timeout(PATIENCE)));
    }

    // The start of a store writes records too.
    postgres.sql("ALTER SEQUENCE inserts RESTART");

    let mut calls = JoinSet::new();
    for id in (1..=100).map(Uuid::from_u128) {
        for caller in callers.clone() {
            calls.spawn(async move { caller.charge(id, 5).await });
        }
    }
    for result in calls.join_all().await {
        assert_eq!(result.unwrap(), 5);
    }
    assert_eq!(postgres.sql("SELECT last_value FROM inserts"), "100");
}
