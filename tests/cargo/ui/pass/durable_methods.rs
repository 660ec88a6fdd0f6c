//! `start`, `status` and the undo leave the names of a program alone, and work in each kind of trait.

#![deny(warnings)]

use std::time::Duration;

use rpcnet::{CallInvoker, RequestStatus, prelude::*};

/// Has the name of a generated type.
#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct OrdersClientStatus(u8);

/// Orders.
#[rpc_trait]
pub trait Orders {
    /// Has a default body.
    #[rpc(durable, undo)]
    async fn place(
        &self,
        _ctx: Context,
        request_id: Uuid,
        mut wait: u8,
    ) -> rpcnet::Result<OrdersClientStatus> {
        wait += u8::from(request_id.is_nil());
        Ok(OrdersClientStatus(wait))
    }

    /// Has the name of a generated method.
    #[rpc(durable)]
    async fn status(&self, calls: u8, request_id: Uuid) -> Result<u8, String>;

    #[cfg(any())]
    #[rpc(durable, undo)]
    async fn absent(&self, ctx: Context, request_id: Uuid) -> Result<Missing, Missing>;
}

struct Shop;

impl Orders for Shop {
    async fn undo_place(&self, _: Context, _: Uuid, _: u8) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn status(&self, calls: u8, _: Uuid) -> Result<u8, String> {
        Ok(calls)
    }
}

trait Lifecycle {
    fn start(&self) -> &'static str;
}

impl<C: CallInvoker> Lifecycle for OrdersClient<C> {
    fn start(&self) -> &'static str {
        "own"
    }
}

#[tokio::test]
async fn the_methods_of_a_program_win_and_the_generated_ones_remain() {
    let (orders, id) = (OrdersClient::in_process(Shop), Uuid::from_u128(7));
    assert_eq!((orders.start(), orders.status(3, id).await.unwrap()), ("own", 3));

    assert_eq!((*orders).status().status(id).await.unwrap(), RequestStatus::Finished(Ok(3)));
    (*orders).start().place(id, 4).await.unwrap();

    let status = tokio::spawn(async move { orders.status_within(Duration::from_secs(60)).place(id).await });
    assert!(matches!(status.await.unwrap(), Ok(RequestStatus::Finished(Ok(OrdersClientStatus(4))))));
}

trait Named {
    const SERVICE: &'static str;
}

impl Named for u8 {
    const SERVICE: &'static str = "Bytes";
}

type Reply<V> = Result<V, String>;

#[rpc_trait(name = V::SERVICE)]
trait Jobs<V: Named> {
    #[rpc(durable, undo)]
    async fn run(&self, ctx: Context, request_id: Uuid, value: V) -> Reply<V>;
}

impl Jobs<u8> for Shop {
    async fn run(&self, _: Context, _: Uuid, value: u8) -> Reply<u8> {
        Ok(value)
    }

    async fn undo_run(&self, _: Context, _: Uuid, _: u8) -> Result<(), String> {
        Ok(())
    }
}

#[tokio::test]
async fn a_generic_trait_has_them_too() {
    let (jobs, id) = (JobsClient::<u8, _>::in_process(Shop), Uuid::from_u128(7));
    jobs.start().run(id, 5).await.unwrap();

    assert_eq!(
        jobs.status_within(Duration::from_secs(60)).run(id).await.unwrap(),
        RequestStatus::Finished(Ok(5))
    );
}
