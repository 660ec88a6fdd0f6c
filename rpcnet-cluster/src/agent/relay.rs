//! Reads the report of another worker for a command that reaches only this one.
//!
//! The read has passed the access rules of this worker. It continues on behalf of its caller and with its token, so the rules and
//! layers of the other worker apply too.

use bytes::Bytes;
use rpcnet::{AppError, CallOptions, Channel, Code, Context, Identity, Metadata, Reason};

use super::ClusterMembership;
use crate::{
    base::{IDENTITY_TAG, Interface, NodeId},
    status::{Relayed, TEXTS_METADATA},
};

impl ClusterMembership {
    pub(super) async fn relay(
        &self,
        call: &Context,
        to: &str,
        method: &str,
        argument: Bytes,
    ) -> Result<Relayed, AppError> {
        let worker =
            self.visible_node(NodeId::new(to.parse()?)).ok_or("the relaying worker sees no such node")?;
        let addr = Interface::of(self.local_addr()).add_to(worker.rpc_addr.ok_or("the node has no server")?);
        let transport = self.call_transport();

        let mut metadata = Metadata::new();
        for name in ["authorization", TEXTS_METADATA] {
            if let Some(value) = call.metadata().get(name) {
                metadata.insert(name, value)?;
            }
        }
        let options = CallOptions::new().metadata(metadata);
        let options = match call.identity() {
            _ if !transport.presents_credentials() => options,
            Some(caller) => options.on_behalf_of(caller),
            // The read would have the permissions of this worker.
            None => return Ok(Err("a relayed read needs a client certificate".to_owned())),
        };

        let restricted =
            worker.tag(IDENTITY_TAG).and_then(|name| transport.with_expected_server(Identity::new(name)));
        let channel = Channel::builder(addr).transport(restricted.unwrap_or(transport)).options(options);
        match channel.cluster_name(self.cluster_name()).connect_lazy().call(method, argument).await {
            Err(error) if error.reason() == Some(Reason::PermissionDenied) && error.code() == Some(Code::FailedPrecondition) => {
                Ok(Err("it does not trust the relaying worker; list that one in its `ServerBuilder::trust_gateways`".to_owned()))
            }
            Err(error)
                if matches!(error.reason(), Some(Reason::PermissionDenied | Reason::Unauthenticated)) =>
            {
                Ok(Err(error.to_string()))
            }
            report => Ok(Ok(report?)),
        }
    }
}
