//! The ends of response streams.

use rpcnet::{Executed, Limits, Reason, Status, prelude::*};

use crate::test_server::{TestServer, wait_for_delivery};

#[rpc_trait]
trait Search {
    /// Fails after a moment, with the error of another call that did not run.
    async fn results(&self) -> rpcnet::Result<Streaming<String>>;
}

struct SearchHandler;

impl Search for SearchHandler {
    async fn results(&self) -> rpcnet::Result<Streaming<String>> {
        let (sender, results) = Streaming::channel(1);
        tokio::spawn(async {
            wait_for_delivery().await;
            sender.fail(Status::new(Reason::ConnectFailed, Executed::No, "cannot connect to the index"));
        });
        Ok(results)
    }
}

/// Connects to a server that accepts one stream at a time.
async fn connect() -> SearchClient {
    let mut limits = Limits::default();
    limits.streams_max = 1;
    let test_server =
        TestServer::with_settings(|server| server.service(SearchServer::new(SearchHandler)).limits(limits))
            .await;
    SearchClient::new(test_server.channel().await)
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_response_stream_states_that_the_method_has_run() {
    for results in [connect().await.results().await, SearchClient::in_process(SearchHandler).results().await]
    {
        let status = results.unwrap().next().await.unwrap().unwrap_err();
        assert_eq!((status.reason(), status.executed()), (Reason::ConnectFailed, Executed::Yes));
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_starts_when_an_unread_stream_has_ended() {
    let search = connect().await;
    let _unread = search.results().await.unwrap();
    drop(search.results().await.unwrap());
}
