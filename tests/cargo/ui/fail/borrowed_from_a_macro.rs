use rpcnet::prelude::*;

macro_rules! greeter {
    ($name:ty, $text:ty, $result:ty) => {
        #[rpc_trait]
        pub trait Greeter {
            async fn greet(&self, name: $name) -> rpcnet::Result<()>;
            async fn send(&self, text: &$text) -> rpcnet::Result<()>;
            async fn names(&self) -> $result;
        }
    };
}

greeter!(&[u8], str, Streaming<String>);

fn main() {}
