//! Errors of `ServerBuilder::bind`.

use rpcnet::{BindError, prelude::*};

#[rpc_trait]
trait Greeter {
    #[rpc(read)]
    async fn greet(&self, name: String) -> rpcnet::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn greet(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("hello, {name}"))
    }
}

#[tokio::test]
async fn a_service_can_be_added_only_once() {
    let server = Server::builder()
        .service(GreeterServer::new(GreeterService))
        .service(GreeterServer::new(GreeterService))
        .bind("127.0.0.1:0")
        .await;
    assert!(matches!(server, Err(BindError::DuplicateMethod { first, .. }) if first == "Greeter/greet"));
}

mod french {
    use rpcnet::prelude::*;

    #[rpc_trait(name = "greeter.fr")]
    pub(crate) trait Greeter {
        #[rpc(read)]
        async fn greet(&self, name: String) -> rpcnet::Result<String>;
    }
}

impl french::Greeter for GreeterService {
    async fn greet(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("bonjour, {name}"))
    }
}

#[tokio::test]
async fn two_services_with_different_names_can_be_served_together() -> rpcnet::Result<()> {
    let server = Server::builder()
        .service(GreeterServer::new(GreeterService))
        .service(french::GreeterServer::new(GreeterService));
    let server = server.bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());
    assert_eq!(GreeterClient::connect(&address).await?.greet("Ann".into()).await?, "hello, Ann");
    assert_eq!(french::GreeterClient::connect(address).await?.greet("Ann".into()).await?, "bonjour, Ann");
    Ok(())
}

#[tokio::test]
async fn a_port_can_be_used_only_once() -> rpcnet::Result<()> {
    let first = Server::builder().service(GreeterServer::new(GreeterService)).bind("127.0.0.1:0").await?;
    let second = Server::builder().service(GreeterServer::new(GreeterService)).bind(first.local_addr()).await;
    assert!(matches!(second, Err(BindError::Listen { .. })));
    Ok(())
}
