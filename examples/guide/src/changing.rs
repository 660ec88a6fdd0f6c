//! A change of a message, its check, and the calls during the upgrade.

use rpcnet::InProcessChannel;
use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

use self::v2::OrdersClient;

mod v1 {
    use super::*;

    // ANCHOR: old
    #[derive(Serialize, Deserialize)]
    pub(crate) struct Order {
        pub(crate) count: u64,
        pub(crate) price: u64,
    }

    #[rpc_trait]
    pub(crate) trait Orders {
        /// Returns the total price in cents.
        #[rpc(read)]
        async fn quote(&self, order: Order) -> Result<u64, String>;
    }
    // ANCHOR_END: old
}

mod v2 {
    use super::*;

    // ANCHOR: new
    #[derive(Serialize, Deserialize)]
    pub(crate) struct Order {
        pub(crate) count: u64,
        #[serde(alias = "price")]
        pub(crate) unit_price: u64,
        pub(crate) discount: Option<u64>,
    }
    // ANCHOR_END: new

    #[rpc_trait]
    pub(crate) trait Orders {
        /// Returns the total price in cents.
        #[rpc(read)]
        async fn quote(&self, order: Order) -> Result<u64, String>;
    }
}

struct Shop;

impl v2::Orders for Shop {
    async fn quote(&self, order: v2::Order) -> Result<u64, String> {
        Ok(order.count * order.unit_price - order.discount.unwrap_or(0))
    }
}

#[tokio::test]
async fn a_new_server_accepts_old_clients() {
    let new_server = InProcessChannel::new(v2::OrdersServer::new(Shop)).unwrap();
    let old_client = v1::OrdersClient::new(new_server);
    assert_eq!(old_client.quote(v1::Order { count: 2, price: 950 }).await.unwrap(), 1900);
}

// ANCHOR: file
#[test]
fn the_schema_file_is_current() -> std::io::Result<()> {
    let schema = Schema::of::<OrdersClient>().to_detailed_json();
    if std::env::var_os("BLESS").is_some() {
        std::fs::write("schema.json", &schema)?;
    }
    assert_eq!(std::fs::read_to_string("schema.json")?, schema, "run `BLESS=1 cargo test`");
    Ok(())
}
// ANCHOR_END: file

#[test]
fn the_check_reports_the_renamed_and_the_added_field() {
    let report = rpcnet::schema::check(&Schema::of::<v1::OrdersClient>(), &Schema::of::<OrdersClient>());
    assert_eq!(report.to_string().trim_end(), include_str!("../schema-report.txt").trim_end());
}
