//! Tests of retries whose arguments are equal values in other bytes.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Caller, Case, Encoding, StoreKind, limits, order, request_id, start_server, test_each_store, with_store,
};
use crate::{
    CallInvoker, CallOptions, Codec, InProcessChannel, Reason, Request, Server, ServerBuilder, rpc_trait,
};

#[derive(Serialize, Deserialize)]
struct Charge {
    cents: u64,
    metadata: HashMap<String, String>,
    route: Vec<u8>,
    #[serde(default = "Uuid::new_v4")]
    trace: Uuid,
}

#[rpc_trait(crate = crate)]
trait Billing {
    /// Returns the number of earlier executions.
    async fn charge(&self, request_id: Uuid, charge: Charge, tags: HashSet<u8>) -> crate::Result<u64>;
}

impl Billing for AtomicU64 {
    async fn charge(&self, _: Uuid, _: Charge, _: HashSet<u8>) -> crate::Result<u64> {
        Ok(self.fetch_add(1, Ordering::Relaxed))
    }
}

fn charge(route: [u8; 2]) -> Charge {
    let metadata = ["a", "b", "c", "d"].map(|key| (key.to_owned(), key.to_uppercase())).into();
    Charge { cents: 5, metadata, route: route.into(), trace: Uuid::nil() }
}

async fn call_with_json(
    channel: &impl CallInvoker,
    method: &str,
    id: Uuid,
    text: &str,
) -> Result<String, Reason> {
    let mut request =
        Request::untyped(method, [Codec::JSON_PREFIX, text.as_bytes()].concat(), CallOptions::new());
    request.request_id = Some(id);

    let response = channel.invoke(request).await.map_err(|status| status.reason())?;
    Ok(String::from_utf8_lossy(&response.payload[Codec::JSON_PREFIX.len()..]).into_owned())
}

async fn check_retries(builder: ServerBuilder) {
    let channel: InProcessChannel =
        builder.service(BillingServer::new(AtomicU64::new(0))).in_process().unwrap();
    let billing = BillingClient::new(channel.clone());

    let id = Uuid::new_v4();
    for _ in 0..50 {
        assert_eq!(billing.charge(id, charge([1, 2]), [1, 2, 3].into()).await.unwrap(), 0);
    }

    let text = r#"{ "tags": [3, 1, 2], "charge": { "route": [1, 2], "trace": "00000000-0000-0000-0000-000000000000",
        "metadata": { "d": "D", "b": "B", "a": "A", "c": "C" }, "cents": 5 } }"#;
    assert_eq!(call_with_json(&channel, "Billing/charge", id, text).await.unwrap(), "0");

    let error = billing.charge(id, charge([2, 1]), [1, 2, 3].into()).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::RequestIdReused));
    assert!(error.to_string().contains("the first one may have run"), "{error}");

    // The default of `trace` differs each time.
    let id = Uuid::new_v4();
    for _ in 0..2 {
        let text = r#"[{"cents":5,"metadata":{},"route":[]},[]]"#;
        assert_eq!(call_with_json(&channel, "Billing/charge", id, text).await.unwrap(), "1");
    }
}

async fn equal_arguments_are_a_retry_in_each_store(kind: StoreKind) {
    check_retries(Server::builder()).await;
    with_store(kind, "92f950c", limits(), async |store| check_retries(Server::builder().store(store)).await)
        .await;
}

/// The bincode of `Some(0)` is that of `None` after the byte 1, which `2b7d8f3` has put in front of the arguments.
async fn json_matches_only_the_old_records_of_equal_arguments(kind: StoreKind) {
    for release in ["2b7d8f3", "92f950c", "f9a3adc4", "17f69c7e", "f715cfd7", "71c31bd5", "90640fc8"] {
        with_store(kind, release, limits(), async |store| {
            let server = start_server(Arc::clone(&store)).await;
            let channel = server.channel(Caller::Anonymous).connect_lazy();
            let id = request_id(Encoding::Bincode, Caller::Anonymous, Case::AppError);

            let recorded = call_with_json(&channel, "Payments/refund", id, "{}").await.unwrap();
            assert!(recorded.contains("no amount"), "{recorded}");
            assert_eq!(
                call_with_json(&channel, "Payments/refund", id, "[0]").await,
                Err(Reason::RequestIdReused)
            );
            assert_eq!(server.executions(), 0);
        })
        .await;
    }
}

/// The order contains a map, so only the value fingerprint of the record matches its JSON.
async fn equal_arguments_match_the_value_fingerprints_of_f9a3adc4(kind: StoreKind) {
    with_store(kind, "f9a3adc4", limits(), async |store| {
        let server = start_server(store).await;
        let channel = server.channel(Caller::Anonymous).connect_lazy();
        let id = request_id(Encoding::Bincode, Caller::Anonymous, Case::Ok);

        let pay = async |cents| {
            let message = Codec::Json.encode(&(order(cents), 30)).unwrap();
            let text = str::from_utf8(&message[Codec::JSON_PREFIX.len()..]).unwrap();
            call_with_json(&channel, "Payments/pay", id, text).await
        };
        assert!(pay(5000).await.unwrap().contains(r#""cents":5030"#));
        assert_eq!(pay(5001).await, Err(Reason::RequestIdReused));
        assert_eq!(server.executions(), 0);
    })
    .await;
}

test_each_store!(
    equal_arguments_are_a_retry_in_each_store,
    json_matches_only_the_old_records_of_equal_arguments,
    equal_arguments_match_the_value_fingerprints_of_f9a3adc4,
);
