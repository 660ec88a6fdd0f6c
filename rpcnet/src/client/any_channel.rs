//! A `CallInvoker` that hides the type of another one.

use std::{any::type_name, fmt, sync::Arc};

use super::invoker::CallInvoker;
use crate::{
    base::Status,
    call::{CallOptions, Request, Response, SentRequests},
    codec::Codecs,
    descriptor::MethodLayout,
    telemetry::span::Destination,
    transport::BoxFuture,
};

/// Holds any [`CallInvoker`]: a channel to one server, the client of a cluster, a stack of layers, or a service in this process.
///
/// A struct with a field such as `InventoryClient<AnyChannel>` needs no generic parameter, and its tests can pass a fake:
///
/// ```
/// use rpcnet::{AnyChannel, InProcessChannel, prelude::*};
///
/// #[rpc_trait]
/// trait Inventory {
///     async fn count(&self, product: String) -> rpcnet::Result<u32>;
/// }
///
/// struct Shop {
///     inventory: InventoryClient<AnyChannel>,
/// }
///
/// struct FakeInventory;
///
/// impl Inventory for FakeInventory {
///     async fn count(&self, _product: String) -> rpcnet::Result<u32> {
///         Ok(7)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> rpcnet::Result<()> {
/// let fake = InProcessChannel::new(InventoryServer::new(FakeInventory))?;
/// let shop = Shop { inventory: InventoryClient::new(AnyChannel::new(fake)) };
/// assert_eq!(shop.inventory.count("lamp".into()).await?, 7);
/// # Ok(()) }
/// ```
///
/// Cheap to clone. Each call costs one more allocation.
#[derive(Clone)]
pub struct AnyChannel(Arc<dyn DynInvoker>);

impl AnyChannel {
    /// Creates a channel that passes all calls to `invoker`.
    pub fn new(invoker: impl CallInvoker) -> Self {
        Self(Arc::new(invoker))
    }
}

impl CallInvoker for AnyChannel {
    fn invoke(&self, request: Request) -> impl Future<Output = Result<Response, Status>> + Send {
        self.0.invoke_boxed(request)
    }

    fn default_options(&self) -> CallOptions {
        self.0.inner_options()
    }

    fn codecs(&self, method: Option<&MethodLayout>) -> Codecs {
        self.0.inner_codecs(method)
    }

    fn accepts_attachments(&self) -> bool {
        self.0.inner_accepts_attachments()
    }

    fn sent_requests(&self) -> SentRequests {
        self.0.inner_sent_requests()
    }

    fn destination(&self) -> Destination {
        self.0.inner_destination()
    }
}

impl fmt::Debug for AnyChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnyChannel").field(&self.0.inner_type()).finish()
    }
}

/// The form of [`CallInvoker`] that can be a trait object.
trait DynInvoker: Send + Sync {
    fn invoke_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response, Status>>;
    fn inner_options(&self) -> CallOptions;
    fn inner_codecs(&self, method: Option<&MethodLayout>) -> Codecs;
    fn inner_accepts_attachments(&self) -> bool;
    fn inner_sent_requests(&self) -> SentRequests;
    fn inner_destination(&self) -> Destination;
    fn inner_type(&self) -> &'static str;
}

impl<C: CallInvoker> DynInvoker for C {
    fn invoke_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response, Status>> {
        Box::pin(self.invoke(request))
    }

    fn inner_options(&self) -> CallOptions {
        self.default_options()
    }

    fn inner_codecs(&self, method: Option<&MethodLayout>) -> Codecs {
        self.codecs(method)
    }

    fn inner_accepts_attachments(&self) -> bool {
        self.accepts_attachments()
    }

    fn inner_sent_requests(&self) -> SentRequests {
        self.sent_requests()
    }

    fn inner_destination(&self) -> Destination {
        self.destination()
    }

    fn inner_type(&self) -> &'static str {
        type_name::<C>()
    }
}
