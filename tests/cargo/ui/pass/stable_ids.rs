//! The id of a method depends only on the names of service and method on the wire.

use rpcnet::{Service, prelude::*};

mod original {
    #[rpcnet::rpc_trait]
    pub trait Ordered {
        async fn first(&self) -> rpcnet::Result<()>;
        async fn second(&self) -> rpcnet::Result<()>;
        async fn third(&self, argument: u8) -> rpcnet::Result<()>;
    }
}

mod changed {
    #[rpcnet::rpc_trait]
    pub trait Ordered {
        async fn added(&self) -> rpcnet::Result<()>;
        #[rpc(rename = "third")]
        async fn renamed(&self) -> rpcnet::Result<()>;
        #[cfg(any())]
        async fn first(&self) -> rpcnet::Result<()>;
        #[rpc(idempotent)]
        async fn second(&self, more: String) -> Result<u8, u8>;
    }
}

#[rpc_trait(name = "billing.v2")]
trait Billing {
    async fn charge(&self, request_id: Uuid, cents: Vec<u64>) -> rpcnet::Result<()>;
}

struct Implementation;

impl original::Ordered for Implementation {
    async fn first(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn second(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn third(&self, _argument: u8) -> rpcnet::Result<()> {
        Ok(())
    }
}

impl changed::Ordered for Implementation {
    async fn added(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn renamed(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn second(&self, _more: String) -> Result<u8, u8> {
        Ok(0)
    }
}

impl Billing for Implementation {
    async fn charge(&self, _request_id: Uuid, _cents: Vec<u64>) -> rpcnet::Result<()> {
        Ok(())
    }
}

fn ids(service: &impl Service) -> Vec<(&'static str, String)> {
    let methods = service.descriptor().methods.iter();
    methods.map(|method| (method.path, method.id.to_string())).collect()
}

#[test]
fn method_ids_are_stable() {
    let expected = |path: &'static str, id: &str| (path, id.to_owned());
    assert_eq!(
        ids(&original::OrderedServer::new(Implementation)),
        [
            expected("Ordered/first", "5a1a5e2a37030e2f"),
            expected("Ordered/second", "5a7d904369b01863"),
            expected("Ordered/third", "83508044518c04cc"),
        ]
    );
    let changed = ids(&changed::OrderedServer::new(Implementation));
    assert_eq!(
        changed[1..],
        [expected("Ordered/third", "83508044518c04cc"), expected("Ordered/second", "5a7d904369b01863"),]
    );

    let billing = BillingServer::new(Implementation);
    assert_eq!(ids(&billing), [expected("billing.v2/charge", "7e6faee97b45127b")]);
    let charge = &billing.descriptor().methods[0];
    assert_eq!(charge.arguments, [("cents", "Vec<u64>")]);
    assert_eq!(charge.response, "rpcnet::Result<()>");
    assert_eq!(charge.idempotency, rpcnet::Idempotency::Keyed);
}
