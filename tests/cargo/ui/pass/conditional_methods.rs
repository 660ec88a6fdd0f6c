//! `#[cfg]` and `#[deprecated]` on methods and traits also apply to the generated code.

#![deny(warnings)]
#![allow(clippy::non_minimal_cfg)]

use rpcnet::{Service, prelude::*};

#[rpc_trait]
trait Shapes {
    #[cfg(all())]
    async fn area(&self, side: u32) -> rpcnet::Result<u32>;

    #[cfg(any())]
    async fn area(&self, radius: NoSuchType) -> rpcnet::Result<NoSuchType>;

    #[cfg_attr(all(), cfg(any()))]
    async fn removed(&self, radius: NoSuchType) -> NoSuchType;

    #[deprecated = "use `area`"]
    #[cfg_attr(all(), doc = "Returns the length of a side.")]
    #[allow(clippy::too_many_arguments)]
    async fn size(&self, side: u32) -> rpcnet::Result<u32>;
}

#[cfg(any())]
#[rpc_trait]
trait RemovedBeforeExpansion {
    async fn method(&self, argument: NoSuchType) -> rpcnet::Result<()>;
}

#[rpc_trait]
#[cfg(any())]
trait RemovedAfterExpansion {
    async fn method(&self, argument: NoSuchType) -> rpcnet::Result<()>;
}

struct Square;

impl Shapes for Square {
    async fn area(&self, side: u32) -> rpcnet::Result<u32> {
        Ok(side * side)
    }

    async fn size(&self, side: u32) -> rpcnet::Result<u32> {
        Ok(side)
    }
}

#[tokio::test]
async fn conditions_apply_to_the_generated_code() {
    let service = ShapesServer::new(Square);
    let names: Vec<_> = service.descriptor().methods.iter().map(|method| method.name).collect();
    assert_eq!(names, ["area", "size"]);
    let server = Server::builder().service(service).bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());
    let client = ShapesClient::connect(address).await.unwrap();
    assert_eq!(client.area(3).await.unwrap(), 9);
    #[allow(deprecated)]
    let size = client.size(3).await.unwrap();
    assert_eq!(size, 3);
}
