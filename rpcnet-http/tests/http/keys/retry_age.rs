//! The age of a retry that waits for its turn, in virtual time: HTTPS on a network in memory.

use std::{future::ready, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{
    Server,
    store::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreFuture},
    transport::{Transport, memory::MemoryNetwork, tls::development::CertificateAuthority},
};
use rpcnet_http::HttpServer;

use super::cluster::{KEY, TestCluster, wait_until};
use crate::clients::{Client, JSON, Version, encrypt, request, server_tls, tls_connector};

/// A store without records, which notes the age of the last retry.
#[derive(Debug, Default)]
struct AgeStore(Mutex<Option<Duration>>);

impl RecordStore for AgeStore {
    fn secret(&self) -> [u8; 16] {
        [7; 16]
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        *self.0.lock() = claim.first_attempt_age();
        Box::pin(ready(Ok(ClaimResult::MaybeForgotten)))
    }

    fn finish<'a>(&'a self, _: RecordId, _: u64, _: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        Box::pin(ready(Ok(())))
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_turn_adds_to_the_age_of_a_retry() {
    let network = MemoryNetwork::new(7);
    let authority = CertificateAuthority::new().unwrap();
    let tls = server_tls(&authority).underlying_transport(network.host([10, 0, 0, 1]));
    let http = HttpServer::builder().tls(tls.allow_development_anywhere().build().unwrap());
    let http = http.allow_anonymous().connections_max(1).bind("10.0.0.1:443").await.unwrap();

    let cluster = TestCluster::default();
    let store = Arc::new(AgeStore::default());
    cluster.serve(&http, Server::builder().store(Arc::clone(&store))).await;

    let client_host = network.host([10, 0, 0, 2]);
    let connector = tls_connector(&authority.roots().to_vec().unwrap(), None, &[]);
    let connect = async || {
        let stream = client_host.connect(&http.local_addr()).await.unwrap();
        Client::over(encrypt(stream, &connector).await, Version::Http1).await
    };

    // The second path takes the router, because it needs decoding.
    for (round, line) in ["POST /api/Bank/pay", "POST /api/Bank/p%61y"].into_iter().enumerate() {
        let mut slow = connect().await;
        let _call =
            slow.start(request("POST /api/Bank/tip_slowly", &[JSON, "Rpcnet-Timeout-Ms: 3000"], "{}")).await;
        wait_until(|| cluster.payments() > round).await;

        let retry = request(line, &[JSON, KEY, "Rpcnet-Retry-Age-Ms: 1000"], r#"{"cents":5}"#);
        connect().await.send(retry).await.assert(500, "DedupWindowExceeded");

        let age = store.0.lock().take().unwrap();
        assert!((3900..4200).contains(&age.as_millis()), "{line}: {age:?}");
    }
}
