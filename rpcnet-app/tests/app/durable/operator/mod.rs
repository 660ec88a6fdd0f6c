//! An operator lists, retries and cancels open orders.

mod cancel;
mod list;
mod retry;
mod rights;

use rpcnet::requests::{RequestFilter, RequestInfo, RequestState, RequestsClient, StepState};

use super::*;

const OPERATOR: &str = "spiffe://shop/ops";
const MONITOR: &str = "spiffe://shop/monitor";
const CUSTOMER: &str = "spiffe://shop/web";
const WORKER: &str = "spiffe://shop/worker";

type Requests = RequestsClient<ResilientClient>;

/// A shop whose apps have identities.
impl Shop {
    async fn secured() -> Self {
        discard_other_logs();
        let (cluster, services) = (TestCluster::new(1), Services::default());

        let service = BackendServer::new(services.clone());
        let backend = start_secured(cluster.app("backend").store(&cluster.store()), |_| service).await;
        let web =
            cluster.app("web").identity(CUSTOMER).start(|settings| Box::pin(settings.join())).await.unwrap();

        let store = TestStore::new("checkout");
        Self { cluster, services, store, checkouts: Vec::new(), client: web.client(), backend }
    }

    /// Starts a shop whose order of 5 cents waits for the warehouse.
    async fn secured_with_open_order() -> (Self, Requests) {
        let mut shop = Self::secured().await;
        shop.set_warehouse_down(true);
        shop.deploy_secured(plain_order).await;
        shop.assert_continued(5).await;

        let requests = shop.requests_as(OPERATOR).await;
        (shop, requests)
    }

    async fn deploy_secured<F>(&mut self, handler: impl Fn(Context, Tiers, u64) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.kill();
        let script = self.script(handler);
        self.checkouts
            .push(start_secured(self.next_checkout(), |tiers| CheckoutServer::new(script(tiers))).await);
        self.cluster.converged().await;
    }

    async fn client_as(&self, identity: &str) -> ResilientClient {
        let label = identity.rsplit('/').next().unwrap();
        let app = self
            .cluster
            .app(label)
            .identity(identity)
            .start(|settings| Box::pin(settings.join()))
            .await
            .unwrap();
        self.cluster.converged().await;
        app.client()
    }

    async fn requests_as(&self, identity: &str) -> Requests {
        RequestsClient::new(self.client_as(identity).await, "Checkout")
    }
}

async fn start_secured<S: Service>(
    app: TestAppBuilder,
    service: impl FnOnce(Tiers) -> S + Send + 'static,
) -> TestApp {
    let wire = |settings: AppBuilder| async move {
        let app = settings.with_server(|server| server.allow_steps([WORKER])).bind().await?;
        let service = service(BackendClient::new(app.client()));

        let app = app.service(service).allow("*", ["spiffe://shop/*"]);
        rpcnet::Result::<_>::Ok(
            app.allow("rpcnet/*", [OPERATOR, MONITOR]).allow("rpcnet/change_request", [OPERATOR]),
        )
    };
    app.identity(WORKER).start(|settings| Box::pin(wire(settings))).await.unwrap()
}

fn filter(set: impl FnOnce(&mut RequestFilter)) -> RequestFilter {
    let mut filter = RequestFilter::default();
    set(&mut filter);
    filter
}

fn steps_of(request: &RequestInfo) -> Vec<(&str, StepState)> {
    request.steps.iter().map(|step| (&*step.name, step.state)).collect()
}

async fn state_of(requests: &Requests) -> RequestState {
    requests.show(ID).await.unwrap().unwrap().state
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, CallError>, code: Code, text: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.code(), Some(code), "{error}");
    assert_contains(error, &[text]);
}
