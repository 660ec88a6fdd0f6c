use rpcnet::prelude::*;

#[rpc_trait]
pub trait Greeter {
    #[rpc(blocking)]
    fn greet(&self, name: String) -> impl Future + Send;
}

fn main() {}
