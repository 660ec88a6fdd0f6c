//! The generated code under strict lint levels, and with the exceptions of the user.

#![deny(warnings)]

/// An `#[allow]` of the macro would be an error here.
mod forbidden {
    #![forbid(dead_code, deprecated, non_upper_case_globals, non_snake_case, type_alias_bounds)]
    #![forbid(unused_variables, unused_imports, unused_qualifications, non_local_definitions)]
    #![forbid(clippy::all, clippy::pedantic, clippy::type_complexity)]

    use rpcnet::prelude::*;

    /// Has only a client, which calls one method.
    #[rpc_trait]
    trait Orders {
        async fn place(&self, ctx: Context, request_id: Uuid, count: u32) -> rpcnet::Result<()>;
        async fn cancel(&self, _reason: String) -> rpcnet::Result<()>;
    }

    trait StoreName<const N: usize> {
        const SERVICE: &'static str = "Store";
    }

    impl StoreName<4> for std::ops::Range<u8> {}

    /// Has only a server.
    #[rpc_trait(name = <K as StoreName<N>>::SERVICE)]
    trait Store<K: Iterator + StoreName<N>, const N: usize> {
        #[cfg(test)]
        async fn count(&self, key: K::Item) -> rpcnet::Result<usize>;
    }

    impl Store<std::ops::Range<u8>, 4> for () {
        async fn count(&self, key: u8) -> rpcnet::Result<usize> {
            Ok(key.into())
        }
    }

    macro_rules! service {
        ($name:ident) => {
            #[rpc_trait]
            pub(super) trait $name {
                async fn ping(&self) -> rpcnet::Result<()>;
            }
        };
    }

    service!(Health);

    pub(super) async fn place_at_store() -> Result<(), CallError> {
        let channel = rpcnet::InProcessChannel::new(StoreServer::new(())).unwrap();
        OrdersClient::new(channel).place(Uuid::from_u128(1), 2).await
    }
}

#[tokio::test]
async fn a_crate_can_use_only_a_part_of_the_generated_items() {
    assert_eq!(forbidden::place_at_store().await.unwrap_err().reason(), Some(rpcnet::Reason::UnknownMethod));
}

mod allowed {
    use rpcnet::prelude::*;

    #[deprecated]
    type Cents = u32;

    #[rpc_trait]
    trait Billing {
        #[allow(non_snake_case)]
        async fn getTotal(&self, userId: u32) -> rpcnet::Result<u32>;

        #[expect(non_snake_case, reason = "the name is that of another language")]
        async fn SERVICE(&self) -> rpcnet::Result<()> {
            Ok(())
        }
    }

    #[rpc_trait]
    trait Refunds {
        #[cfg_attr(all(test, true), allow(deprecated), doc = "Returns the balance.")]
        async fn balance(&self) -> rpcnet::Result<Cents>;
    }

    #[rpc_trait]
    #[expect(deprecated, reason = "the type stays for one release")]
    trait Fees {
        async fn charge(&self, amount: Cents) -> rpcnet::Result<()>;
    }

    #[deprecated]
    trait Amount {
        const SERVICE: &'static str;
    }

    #[rpc_trait(name = T::SERVICE)]
    #[expect(deprecated, reason = "the bound stays for one release")]
    trait Prices<T: Amount> {}

    #[rpc_trait]
    trait Receipts {
        #[cfg(false)]
        #[allow(a_lint_of_another_compiler)]
        async fn mail(&self) -> rpcnet::Result<()>;

        #[deprecated]
        async fn print(&self) -> rpcnet::Result<()>;
    }

    impl Billing for () {
        async fn getTotal(&self, user: u32) -> rpcnet::Result<u32> {
            Ok(user)
        }
    }

    #[tokio::test]
    async fn the_exceptions_of_a_method_cover_its_generated_code() {
        let billing = BillingClient::in_process(());
        assert_eq!(billing.getTotal(7).await.unwrap(), 7);
        billing.SERVICE().await.unwrap();
    }
}
