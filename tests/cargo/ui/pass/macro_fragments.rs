//! Traits whose parts come from `macro_rules!`, or are in parentheses.

#![deny(warnings)]

use rpcnet::{CallKind, Idempotency, Service, prelude::*, schema::Schema};

macro_rules! orders {
    (
        $name:ident, $id:ty, $context:ty, $items:ty, $result:ty, $download:ty, $future:ty;
        $wire_name:expr, $crate_path:path, $timeout:literal, $option:meta, $attribute:meta, $docs:expr
    ) => {
        #[rpc_trait(name = $wire_name, crate = $crate_path)]
        trait $name {
            #[doc = $docs]
            #[rpc(timeout = $timeout)]
            async fn place(&self, ctx: $context, request_id: $id) -> $result;
            #[rpc($option)]
            async fn sum(&self, items: $items) -> $result;
            #[$attribute]
            async fn list(&self) -> Result<$items, ()>;
            async fn export(&self) -> $download;
            fn count(&self) -> $future;
            async fn forward(&self, _request_id: $id) -> $result {
                Ok(2)
            }
        }

        impl $name for Shop {
            async fn place(&self, ctx: Context, request_id: Uuid) -> Result<u32, ()> {
                Ok((ctx.request_id() == Some(request_id)).into())
            }

            async fn sum(&self, mut items: Streaming<u32>) -> Result<u32, ()> {
                Ok(items.next().await.unwrap().unwrap())
            }

            async fn list(&self) -> Result<Streaming<u32>, ()> {
                Ok(Streaming::iter([4]))
            }

            async fn export(&self) -> rpcnet::Result<Streaming<u32>> {
                Ok(Streaming::iter([5]))
            }

            async fn count(&self) -> Result<u32, ()> {
                Ok(6)
            }
        }
    };
}

/// Passes fragments on, so that they are nested.
macro_rules! nested_orders {
    ($name:ident, $($types:ty),*; $($values:tt)*) => {
        orders!($name, $($types),*; $($values)*);
    };
}

struct Shop;

nested_orders!(
    Orders, Uuid, rpcnet::Context, Streaming<u32>, Result<u32, ()>, rpcnet::Result<Streaming<u32>>,
    impl Future<Output = Result<u32, ()>>;
    "shop", ::rpcnet, "2s", idempotent, rpc(read), "Places an order."
);

#[expect(unused_parens, reason = "the parentheses are tested")]
mod parenthesized {
    use super::*;

    #[rpc_trait(name = ("shop"))]
    #[rustfmt::skip]
    pub(super) trait Orders {
        /// Places an order.
        #[rpc(timeout = ("2s"))]
        async fn place(&self, ctx: (Context), request_id: (Uuid)) -> (Result<u32, ()>);
        #[rpc(idempotent)]
        async fn sum(&self, items: (Streaming<u32>)) -> Result<u32, ()>;
        #[rpc(read)]
        async fn list(&self) -> Result<(Streaming<u32>), ()>;
        async fn export(&self) -> (rpcnet::Result<(Streaming<u32>)>);
        fn count(&self) -> (impl Future<Output = (Result<u32, ()>)>);
        async fn forward(&self, _request_id: (Uuid)) -> Result<u32, ()>;
    }
}

#[tokio::test]
async fn types_from_a_macro_keep_their_roles() {
    let orders = OrdersClient::in_process(Shop);

    assert_eq!(orders.place(Uuid::from_u128(7)).await.unwrap(), 1);
    assert_eq!(orders.forward(Uuid::from_u128(7)).await.unwrap(), 2);
    assert_eq!(orders.sum(Streaming::iter([3])).await.unwrap(), 3);
    assert_eq!(orders.list().await.unwrap().next().await.unwrap().unwrap(), 4);
    assert_eq!(orders.export().await.unwrap().next().await.unwrap().unwrap(), 5);
    assert_eq!(orders.count().await.unwrap(), 6);
}

#[test]
fn attributes_from_a_macro_apply() {
    assert_eq!(OrdersServer::new(Shop).descriptor().name, "shop");

    let methods = &Schema::of::<OrdersClient>().services["shop"].methods;
    assert_eq!(methods["place"].docs, "Places an order.");
    assert_eq!((methods["place"].idempotency, methods["place"].timeout_ms), (Idempotency::Keyed, Some(2000)));
    assert_eq!(
        (methods["sum"].idempotency, methods["sum"].kind),
        (Idempotency::Idempotent, CallKind::ClientStreaming)
    );
    assert_eq!(
        (methods["list"].idempotency, methods["list"].kind),
        (Idempotency::Read, CallKind::ServerStreaming)
    );
}

#[test]
fn parentheses_do_not_change_the_service() {
    assert_eq!(Schema::of::<parenthesized::OrdersClient>(), Schema::of::<OrdersClient>());
}
