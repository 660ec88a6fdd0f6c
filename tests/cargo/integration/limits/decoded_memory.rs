//! Requests that take much more memory after they are decoded.

use rpcnet::{CallOptions, Executed, Metadata, Reason, prelude::*};
use tokio::task::JoinSet;

use crate::test_server::{TestServer, wait_for_delivery};

type Row = Option<[u64; 31]>;

#[rpc_trait]
trait Tables {
    async fn insert(&self, rows: Vec<Row>) -> rpcnet::Result<usize>;
}

struct TablesHandler;

impl Tables for TablesHandler {
    async fn insert(&self, rows: Vec<Row>) -> rpcnet::Result<usize> {
        wait_for_delivery().await;
        Ok(rows.len())
    }
}

/// Checks that two of ten concurrent calls run, twice in a row. Each takes 12 to 15 KB after it is decoded.
async fn assert_two_calls_fit(rows: usize, metadata: Metadata) {
    let test_server = TestServer::with_settings(|server| {
        server.service(TablesServer::new(TablesHandler)).request_bytes_max(48_000)
    })
    .await;
    let tables = TablesClient::new(test_server.channel().await).with(CallOptions::new().metadata(metadata));
    for _ in 0..2 {
        let insert = |tables: TablesClient| async move { tables.insert(vec![None; rows]).await };
        let calls: JoinSet<_> = std::iter::repeat_n(tables.clone(), 10).map(insert).collect();
        let errors = calls.join_all().await.into_iter().filter_map(Result::err);
        let errors: Vec<_> = errors.map(|error| (error.reason(), error.executed())).collect();
        assert_eq!(errors, [(Some(Reason::Overloaded), Executed::No); 8]);
    }
}

#[tokio::test(start_paused = true)]
async fn decoded_arguments_count_towards_the_memory_of_the_server() {
    assert_two_calls_fit(48, Metadata::new()).await;
}

#[tokio::test(start_paused = true)]
async fn decoded_metadata_counts_towards_the_memory_of_the_server() {
    let metadata = (0..100).try_fold(Metadata::new(), |metadata, n| metadata.with(&format!("k{n}"), ""));
    assert_two_calls_fit(0, metadata.unwrap()).await;
}
