//! Deployments that change a durable method while its orders are open.

use super::*;

/// The version with a further argument.
#[rpc_trait(name = "Checkout")]
trait NewCheckout {
    #[rpc(durable)]
    async fn place(
        &self,
        ctx: Context,
        request_id: Uuid,
        cents: u64,
        note: Option<String>,
    ) -> Result<u64, ShopError>;
}

impl NewCheckout for Tiers {
    async fn place(&self, ctx: Context, _: Uuid, cents: u64, _: Option<String>) -> Outcome {
        plain_order(ctx, self.clone(), cents).await
    }
}

/// The version before the attribute.
#[rpc_trait(name = "Checkout")]
trait OldCheckout {
    #[rpc(on_unknown = "rerun")]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
}

impl OldCheckout for Tiers {
    async fn place(&self, ctx: Context, _: Uuid, cents: u64) -> Outcome {
        plain_order(ctx, self.clone(), cents).await
    }
}

#[tokio::test(start_paused = true)]
async fn an_order_continues_after_its_method_has_got_an_optional_argument() {
    let mut shop = Shop::with_open_order().await;
    shop.kill();
    shop.add_service(NewCheckoutServer::new).await;

    shop.assert_finishes().await;
    assert_eq!(NewCheckoutClient::new(shop.client.clone()).place(ID, 5, None).await.unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_retry_with_a_further_field_that_has_its_default_gets_the_result() {
    mod old {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Cart {
            pub(super) cents: u64,
        }
    }
    #[derive(Serialize, Deserialize)]
    struct Cart {
        cents: u64,
        #[serde(default)]
        is_gift: bool,
    }

    #[rpc_trait(name = "Carts")]
    trait OldCarts {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid, cart: old::Cart) -> Result<u64, ShopError>;
    }
    #[rpc_trait]
    trait Carts {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid, cart: Cart) -> Result<u64, ShopError>;
    }
    impl OldCarts for Tiers {
        async fn buy(&self, ctx: Context, _: Uuid, cart: old::Cart) -> Outcome {
            plain_order(ctx, self.clone(), cart.cents).await
        }
    }
    impl Carts for Tiers {
        async fn buy(&self, ctx: Context, _: Uuid, cart: Cart) -> Outcome {
            plain_order(ctx, self.clone(), cart.cents).await
        }
    }

    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.add_service(OldCartsServer::new).await;
    OldCartsClient::new(shop.client.clone()).buy(ID, old::Cart { cents: 5 }).await.unwrap_err();

    shop.kill();
    shop.add_service(CartsServer::new).await;
    let carts = CartsClient::new(shop.client.clone()).with(CallOptions::new().timeout(2 * MINUTE));

    let error = carts.buy(ID, Cart { cents: 5, is_gift: true }).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::RequestIdReused));

    shop.set_warehouse_down(false);
    for _state in ["open", "ended"] {
        assert_eq!(carts.buy(ID, Cart { cents: 5, is_gift: false }).await.unwrap(), 5);
    }
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn an_order_waits_for_a_version_that_can_read_its_arguments() {
    #[rpc_trait(name = "Checkout")]
    trait Renamed {
        #[rpc(durable)]
        async fn place(&self, ctx: Context, request_id: Uuid, amount: Option<u64>) -> Result<u64, ShopError>;
    }
    impl Renamed for Tiers {
        async fn place(&self, ctx: Context, _: Uuid, amount: Option<u64>) -> Outcome {
            plain_order(ctx, self.clone(), amount.unwrap_or(1)).await
        }
    }

    let (mut shop, requests) = Shop::secured_with_open_order().await;
    shop.kill();
    shop.set_warehouse_down(false);
    shop.add_service(RenamedServer::new).await;

    sleep(2 * MINUTE).await;
    assert_contains(requests.show(ID).await.unwrap().unwrap().error.unwrap(), &["`cents`"]);
    shop.assert_books(&[5], 0);

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_order_from_before_the_attribute_becomes_durable_with_its_next_retry() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.add_service(OldCheckoutServer::new).await;

    assert_contains(shop.place(5).await.unwrap_err(), &[r#"step "charge""#, "`#[rpc(durable)]`"]);
    assert_eq!(shop.store.open_requests(), 0);
    shop.assert_books(&[], 0);

    shop.deploy(plain_order).await;
    shop.assert_continued(5).await;
    sleep(10 * MINUTE).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_attribute_does_not_run_an_open_order() {
    #[rpc_trait(name = "Checkout")]
    trait WithoutSteps {
        #[rpc(on_unknown = "rerun")]
        async fn place(&self, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
    }
    impl WithoutSteps for Tiers {
        async fn place(&self, request_id: Uuid, cents: u64) -> Outcome {
            Ok(self.charge(request_id, cents).await.unwrap())
        }
    }

    let mut shop = Shop::with_open_order().await;
    shop.kill();
    shop.add_service(WithoutStepsServer::new).await;

    sleep(10 * MINUTE).await;
    assert_ne!(shop.place(5).await.unwrap_err().executed(), Executed::No);
    shop.assert_books(&[5], 0);

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_order_continues_after_a_crash_before_its_first_step() {
    let mut shop = Shop::start().await;
    shop.deploy(|_, _, _| std::future::pending()).await;
    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_step_is_not_repeated_after_its_method_has_got_an_optional_argument() {
    continue_unanswered_step(None).await;
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_step_is_not_repeated_although_its_new_argument_has_a_value() {
    continue_unanswered_step(Some("gift")).await;
}

async fn continue_unanswered_step(note: Option<&'static str>) {
    #[rpc_trait(name = "Bank")]
    trait OldBank {
        #[rpc(on_unknown = "rerun")]
        async fn pay(&self, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
    }
    #[rpc_trait]
    trait Bank {
        #[rpc(on_unknown = "rerun")]
        async fn pay(&self, request_id: Uuid, cents: u64, note: Option<String>) -> Result<u64, ShopError>;
    }
    impl Bank for Services {
        async fn pay(&self, id: Uuid, cents: u64, _: Option<String>) -> Outcome {
            sleep(2 * SECOND).await;
            self.charge(id, cents).await
        }
    }

    let mut shop = Shop::start().await;
    let service = BankServer::new(shop.services.clone());
    let _bank = start_app(shop.cluster.app("bank").store(&shop.cluster.store()), |_| service).await;

    let client = shop.client.clone();
    shop.deploy(move |ctx, _, cents| {
        let bank = OldBankClient::new(client.clone());
        async move { Ok(ctx.run_step("pay", |id| bank.pay(id, cents)).await?) }
    })
    .await;
    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();

    let client = shop.client.clone();
    shop.deploy(move |ctx, _, cents| {
        let bank = BankClient::new(client.clone());
        async move { Ok(ctx.run_step("pay", |id| bank.pay(id, cents, note.map(String::from))).await?) }
    })
    .await;

    shop.assert_finished_within(MINUTE).await;
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn an_order_continues_after_its_method_was_renamed_with_an_alias() {
    #[rpc_trait(name = "Checkout")]
    trait Aliased {
        #[rpc(durable, alias = "place")]
        async fn order(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
    }
    impl Aliased for Tiers {
        async fn order(&self, ctx: Context, _: Uuid, cents: u64) -> Outcome {
            plain_order(ctx, self.clone(), cents).await
        }
    }

    let mut shop = Shop::with_open_order().await;
    shop.kill();
    shop.add_service(AliasedServer::new).await;

    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_order_does_not_lose_an_argument_that_was_renamed_beside_a_new_one() {
    #[rpc_trait(name = "Checkout")]
    trait Renamed {
        #[rpc(durable)]
        async fn place(
            &self,
            ctx: Context,
            request_id: Uuid,
            cents: u64,
            text: Option<String>,
            gift: Option<bool>,
        ) -> Result<u64, ShopError>;
    }
    impl Renamed for Tiers {
        async fn place(
            &self,
            ctx: Context,
            _: Uuid,
            cents: u64,
            _: Option<String>,
            _: Option<bool>,
        ) -> Outcome {
            plain_order(ctx, self.clone(), cents).await
        }
    }

    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.add_service(NewCheckoutServer::new).await;
    NewCheckoutClient::new(shop.client.clone()).place(ID, 5, Some("ring twice".into())).await.unwrap_err();

    shop.kill();
    shop.set_warehouse_down(false);
    shop.add_service(RenamedServer::new).await;

    sleep(5 * MINUTE).await;
    shop.assert_books(&[5], 0);
}

/// Returns a shop whose open order has an argument that its checkout has lost in a rollback.
async fn shop_after_rollback() -> (Shop, Requests) {
    let mut shop = Shop::secured().await;
    shop.set_warehouse_down(true);
    shop.add_service(NewCheckoutServer::new).await;
    NewCheckoutClient::new(shop.client.clone()).place(ID, 5, Some("ring twice".into())).await.unwrap_err();

    shop.deploy(plain_order).await;
    shop.set_warehouse_down(false);
    sleep(2 * MINUTE).await;

    let requests = shop.requests_as(OPERATOR).await;
    let order = requests.show(ID).await.unwrap().unwrap();
    assert_contains(order.error.unwrap(), &["`note`", "deploy code that has it", "`--accept-dropped-field`"]);
    shop.assert_books(&[5], 0);
    (shop, requests)
}

#[tokio::test(start_paused = true)]
async fn an_order_with_a_new_argument_waits_after_a_rollback() {
    let (mut shop, _) = shop_after_rollback().await;

    shop.kill();
    shop.add_service(NewCheckoutServer::new).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_accept_a_dropped_argument() {
    let (shop, requests) = shop_after_rollback().await;

    requests.accept_dropped_field(ID).await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn an_order_whose_caller_lacks_a_new_field_finishes_after_a_rollback() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Basket {
        cents: u64,
    }
    #[derive(serde::Serialize, serde::Deserialize)]
    struct NewBasket {
        cents: u64,
        #[serde(default)]
        is_gift: bool,
    }
    #[rpc_trait]
    trait Baskets {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid, basket: Basket) -> Result<u64, ShopError>;
    }
    #[rpc_trait(name = "Baskets")]
    trait NewBaskets {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid, basket: NewBasket) -> Result<u64, ShopError>;
    }
    impl Baskets for Tiers {
        async fn buy(&self, ctx: Context, _: Uuid, basket: Basket) -> Outcome {
            plain_order(ctx, self.clone(), basket.cents).await
        }
    }
    impl NewBaskets for Tiers {
        async fn buy(&self, ctx: Context, _: Uuid, basket: NewBasket) -> Outcome {
            plain_order(ctx, self.clone(), basket.cents).await
        }
    }

    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.add_service(NewBasketsServer::new).await;
    BasketsClient::new(shop.client.clone()).buy(ID, Basket { cents: 5 }).await.unwrap_err();

    shop.kill();
    shop.set_warehouse_down(false);
    shop.add_service(BasketsServer::new).await;
    sleep(5 * MINUTE).await;
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_from_before_the_attribute_gets_its_result_although_its_arguments_are_too_large() {
    #[rpc_trait(name = "Files")]
    trait OldFiles {
        #[rpc(on_unknown = "rerun")]
        async fn import(&self, request_id: Uuid, file: String) -> rpcnet::Result<usize> {
            Ok(file.len() + usize::from(request_id.is_nil()))
        }
    }
    #[rpc_trait]
    trait Files {
        #[rpc(durable)]
        async fn import(&self, request_id: Uuid, file: String) -> rpcnet::Result<usize> {
            panic!("{request_id} runs again with {} bytes", file.len())
        }
    }
    impl OldFiles for () {}
    impl Files for () {}

    discard_other_logs();
    let store = TestStore::new("files");
    let old = Server::builder().service(OldFilesServer::new(())).store(store.clone()).in_process().unwrap();
    let new = Server::builder().service(FilesServer::new(())).store(store).in_process().unwrap();

    let file = "f".repeat(2 << 20);
    let first = OldFilesClient::new(old).import(ID, file.clone()).await.unwrap();
    assert_eq!(FilesClient::new(new).import(ID, file).await.unwrap(), first);
}

#[tokio::test(start_paused = true)]
async fn a_retry_whose_arguments_a_new_version_cannot_store_does_not_run_its_open_order() {
    /// A number that JSON does not keep.
    #[derive(Deserialize)]
    struct Hidden(u64);

    impl Serialize for Hidden {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let number = if serializer.is_human_readable() { 0 } else { self.0 };
            serializer.serialize_u64(number)
        }
    }

    #[rpc_trait(name = "Checkout")]
    trait Hiding {
        #[rpc(durable)]
        async fn place(&self, ctx: Context, request_id: Uuid, cents: Hidden) -> Result<u64, ShopError>;
    }
    impl Hiding for Tiers {
        async fn place(&self, ctx: Context, _: Uuid, cents: Hidden) -> Outcome {
            ctx.run_step("charge", |id| self.charge(id, cents.0)).await?;
            Err(ShopError::Unavailable("no connection".into()))
        }
    }

    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        Err(ShopError::Unavailable("no connection".into()))
    })
    .await;
    shop.assert_continued(5).await;

    shop.kill();
    shop.add_service(HidingServer::new).await;
    shop.assert_continued(5).await;

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}
