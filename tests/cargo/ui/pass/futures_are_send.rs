//! The future of every call is `Send`, also with arguments that are not `Sync`, with a generic `CallInvoker` and with type
//! parameters of the trait.

#![deny(warnings)]
#![allow(dead_code)]

use std::cell::Cell;

use rpcnet::{CallInvoker, prelude::*};

trait ComputeName {
    const SERVICE: &'static str;
}

impl ComputeName for u8 {
    const SERVICE: &'static str = "Compute";
}

#[rpc_trait(name = T::SERVICE)]
trait Compute<T: ComputeName> {
    async fn plain(&self, number: i64) -> Result<i64, String>;
    async fn alias(&self, number: i64) -> rpcnet::Result<T>;
    async fn keyed(&self, request_id: Uuid, items: Vec<T>) -> Result<T, T>;
    async fn not_sync(&self, cell: Cell<u8>) -> Result<Cell<u8>, Cell<u8>>;
}

fn is_send<T: Send>(future: T) -> T {
    future
}

fn calls_with_a_generic_invoker<T, C>(client: &ComputeClient<T, C>, item: T)
where
    T: rpcnet::private::WireValue + ComputeName,
    C: CallInvoker,
{
    drop(is_send(client.plain(1)));
    drop(is_send(client.alias(1)));
    drop(is_send(client.keyed(Uuid::nil(), vec![item])));
    drop(is_send(client.not_sync(Cell::new(1))));
}

fn calls_in_a_spawned_task(client: ComputeClient<u8>) {
    drop(is_send(ComputeClient::<u8>::connect("127.0.0.1:1")));
    tokio::spawn(async move { client.with(CallOptions::new()).not_sync(Cell::new(1)).await.is_ok() });
}

fn calls_of_a_generic_implementation<T: ComputeName + 'static, S: Compute<T>>(service: &S, item: T) {
    drop(is_send(service.plain(1)));
    drop(is_send(service.not_sync(Cell::new(1))));
    drop(item);
}
