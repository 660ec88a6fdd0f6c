//! Documentation that a macro computes.

use rpcnet::{prelude::*, schema::Schema};

#[rpc_trait]
#[doc = concat!("Version ", 2, " of the orders.")]
trait Orders {
    /// Places an order.
    ///
    #[doc = include_str!("computed_docs.txt")]
    async fn place(&self) -> rpcnet::Result<()>;
}

#[test]
fn the_schema_has_the_computed_text() {
    let schema = Schema::of::<OrdersClient>();
    let orders = &schema.services["Orders"];

    assert_eq!(orders.docs, "Version 2 of the orders.");
    assert_eq!(orders.methods["place"].docs, "Places an order.\n\nIt ships on the next day.");
}
