//! The readers that get the texts of errors.

use rpcnet::Codec;

use super::*;

const TEXT: &str = "Ann has no credit";

#[rpc_trait]
trait Credit {
    async fn check(&self) -> rpcnet::Result<()>;

    async fn grant(&self) -> rpcnet::Result<()> {
        Err(TEXT.into())
    }

    async fn extend(&self) -> rpcnet::Result<()> {
        Err(TEXT.into())
    }
}

struct Bank {
    is_broken: bool,
}

impl Credit for Bank {
    async fn check(&self) -> rpcnet::Result<()> {
        if self.is_broken { Err(TEXT.into()) } else { Ok(()) }
    }
}

#[tokio::test]
async fn with_tls_only_a_rule_that_names_the_reports_gives_their_texts() {
    for (rule, gets_texts) in [("*", false), ("rpcnet/*", true)] {
        let secrets = Secrets::new();
        let file = secrets.file("workers");
        let start = async |seed: &str, is_broken| {
            let app = app(&[("RPCNET_SECURITY", &file), ("RPCNET_SEEDS", seed)]).bind().await.unwrap();
            let (client, id) = (patient(&app.client()), *app.node().local_node_id().as_uuid());

            let app = app
                .service(CreditServer::new(Bank { is_broken }))
                .allow(rule, ["spiffe://test/*"])
                .allow("Credit/*", ["spiffe://test/*"]);
            (RunningApp::start(app).await, client, id)
        };
        let (broken, client, id) = start("", true).await;
        let _healthy = start(&broken.seed, false).await;

        let customer =
            Channel::builder(&broken.rpc).transport(secrets.security("clients").tls()).connect_lazy();
        let (credit, mut view) = (CreditClient::new(client.clone()), String::new());
        wait_until(async || {
            for worker in client.registry().workers() {
                drop(CreditClient::new(worker).check().await);
            }
            view = format!(
                "{:?}",
                customer.call("rpcnet/client", Codec::Json.encode(&id).unwrap()).await.unwrap()
            );
            view.contains("APP_ERROR")
        })
        .await;
        assert_eq!(view.contains(TEXT), gets_texts, "{view}");

        let answer = why_during(&client, "Credit/grant", async || credit.grant().await).await;
        assert_contains(&answer, &["APP_ERROR", if gets_texts { TEXT } else { "rpcnet/*" }]);
        assert_eq!(answer.contains(TEXT), gets_texts, "{answer}");
    }
}

#[tokio::test]
async fn an_unsecured_loopback_port_shows_the_text_in_why_and_on_the_page() {
    let app = app(&[]).bind().await.unwrap();
    let (client, credit) = (app.client(), CreditClient::new(patient(&app.client())));
    let worker = RunningApp::start(app.service(CreditServer::new(Bank { is_broken: true }))).await;

    assert_contains(why_during(&client, "Credit/extend", async || credit.extend().await).await, &[TEXT]);
    page_with(&worker, &format!(r#""lastError":"{TEXT}""#)).await;
}
