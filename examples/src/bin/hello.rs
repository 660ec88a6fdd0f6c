//! The smallest program: a service, a server and a client.

// ANCHOR: program
use rpcnet::prelude::*;

#[rpc_trait]
trait Greeter {
    #[rpc(read)] // safe to retry on another worker
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn hello(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("Hello, {name}!"))
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let server = Server::builder().service(GreeterServer::new(GreeterService)).bind("127.0.0.1:0").await?;
    let address = server.local_addr(); // port 0: the system chose a free port
    tokio::spawn(server.serve());

    let greeter = GreeterClient::connect(address).await?;
    println!("{}", greeter.hello("world".to_owned()).await?);
    Ok(())
}
// ANCHOR_END: program
