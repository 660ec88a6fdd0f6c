//! Two traits with one name.

use super::*;

#[rpc_trait(name = "Store")]
trait Files {
    async fn delete(&self, id: u64) -> rpcnet::Result<()> {
        if id < 100 { Ok(()) } else { Err("no such file".into()) }
    }

    async fn size(&self) -> rpcnet::Result<u64> {
        Ok(0)
    }
}

impl Files for () {}

#[rpc_trait(name = "Store")]
trait NextFiles {
    async fn delete(&self, id: u64, force: Option<bool>) -> rpcnet::Result<()>;
    async fn size(&self) -> rpcnet::Result<u64>;
}

#[rpc_trait(name = "Store")]
trait Shop {
    async fn delete(&self, id: u32) -> rpcnet::Result<()>;
    async fn open(&self) -> rpcnet::Result<()>;
}

#[tokio::test(start_paused = true)]
async fn a_client_warns_once_of_a_service_with_its_name_and_entirely_other_methods() {
    let cluster = new_cluster();
    let wire = async |settings: rpcnet_app::AppBuilder| -> rpcnet::Result<App> {
        Ok(settings.bind().await?.service(FilesServer::new(())))
    };
    let client = cluster.app("files").start(wire).await.unwrap().client();

    let warnings = Warnings::capture();
    NextFilesClient::new(client.clone()).delete(1, None).await.unwrap();
    assert_eq!(warnings.text(), "");

    for id in 0..3 {
        ShopClient::new(client.clone()).delete(id).await.unwrap();
    }
    assert_eq!(warnings.lines_with("each method differs").len(), 1, "{}", warnings.text());
}
