//! A client of the current code that uses `start` and `status`. The module `app` cannot, because the release compiles it too.

use std::time::Duration;

use rpcnet::{Executed, Reason, RequestStatus, Result, prelude::*};
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;
use tokio::runtime::{Builder, Runtime};

/// The time in which the client finds a worker, and in which an order finishes, also on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[rpc_trait]
trait Checkout {
    #[rpc(durable, timeout = "60s")]
    async fn place(&self, request_id: Uuid) -> Result<(Uuid, Uuid)>;
}

pub(crate) struct Front {
    app: App,
    /// Its thread runs the gossip between the calls.
    runtime: Runtime,
}

impl Front {
    pub(crate) fn join(security_file: String, seeds: String) -> Result<Self> {
        // The app would otherwise install a subscriber, and print its logs between the results.
        let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());

        let variables = [
            ("RPCNET_CLUSTER", "rpcnet".to_owned()),
            ("RPCNET_SECURITY", security_file),
            ("RPCNET_SEEDS", seeds),
        ];
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let app = runtime.block_on(async { Box::pin(App::from_vars(variables)?.join()).await })?;
        Ok(Self { app, runtime })
    }

    /// Returns an error unless `start` and `status` fail unexecuted, and their errors name the release that they need.
    pub(crate) fn check_refusals(&self, order: Uuid) -> Result<()> {
        let results = self.runtime.block_on(async {
            let checkout = CheckoutClient::new(self.client());
            [checkout.start().place(order).await, checkout.status().place(order).await.map(drop)]
        });

        let is_refusal = |error: &CallError| {
            error.reason() == Some(Reason::UnknownMethod)
                && error.executed() == Executed::No
                && error.to_string().contains("needs a worker with RpcNet 0.3 or later")
        };
        if !results.iter().all(|result| result.as_ref().is_err_and(is_refusal)) {
            return Err(format!("the release must refuse `start` and `status`: {results:?}").into());
        }
        Ok(())
    }

    /// Waits until the worker with this label responds to `status`.
    pub(crate) fn wait_for(&self, label: &str) -> Result<()> {
        self.runtime.block_on(async {
            let checkout = CheckoutClient::new(self.client().select(&format!("name={label}"))?);
            checkout.status().place(Uuid::new_v4()).await?;
            Ok(())
        })
    }

    /// Returns the charge and the parcel of a new order.
    pub(crate) fn start_and_wait(&self, order: Uuid) -> Result<(Uuid, Uuid)> {
        self.runtime.block_on(async {
            let checkout = CheckoutClient::new(self.client());
            checkout.start().place(order).await?;

            match checkout.status_within(WAIT_MAX).place(order).await? {
                RequestStatus::Finished(result) => result,
                status => Err(format!("the started order {order} has the status {status:?}").into()),
            }
        })
    }

    pub(crate) fn leave(self) -> Result<()> {
        let Self { app, runtime } = self;
        runtime.block_on(async { Box::pin(app.run_until(async {})).await })?;
        Ok(())
    }

    fn client(&self) -> ResilientClient {
        self.app.client().ready_timeout(WAIT_MAX)
    }
}
