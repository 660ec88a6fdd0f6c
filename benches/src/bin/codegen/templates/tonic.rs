//! The sample services over tonic, with prost messages.

// {modules}
mod types;

use std::error::Error;

use tonic::{
    service::Routes,
    transport::{
        Endpoint,
        server::{Server, TcpIncoming},
    },
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut routes = Routes::builder();
    // {servers}

    let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?;
    let address = incoming.local_addr()?;
    tokio::spawn(Server::builder().add_routes(routes.routes()).serve_with_incoming(incoming));
    let channel = Endpoint::from_shared(format!("http://{address}"))?.connect().await?;

    let mut answered = 0;
    // {calls}
    println!("answered={answered}");
    Ok(())
}
