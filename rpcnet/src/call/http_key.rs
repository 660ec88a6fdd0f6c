//! The `Idempotency-Key` of an HTTP client, and the request id that follows from it.

use uuid::{Uuid, Version};

use super::{CallOptions, Context};
use crate::{base::InvalidMetadata, transport::Identity};

/// The namespace of the ids that are derived from keys. Changing it would make stored records unreachable.
const NAMESPACE: Uuid = Uuid::from_u128(0x6b1f_0c52_9a47_4d3e_8e25_c7d1_53b0_a964);

/// The HTTP port drops headers with the prefix `proxy-`, so an HTTP client cannot set this metadata.
const METADATA_NAME: &str = "proxy-rpcnet-key";

/// Returns the id with which [`RequestsClient`](crate::requests::RequestsClient) finds the request of an `Idempotency-Key`. For a
/// UUID, it is that UUID.
///
/// ```
/// use rpcnet::requests::id_of_key;
///
/// assert_eq!(id_of_key("order-17"), id_of_key("\"order-17\""));
/// ```
pub fn id_of_key(key: &str) -> Uuid {
    HttpKey::new(key).id()
}

/// The value of the header `Idempotency-Key`.
#[derive(Debug, Clone, Copy)]
pub struct HttpKey<'a>(&'a str);

impl<'a> HttpKey<'a> {
    /// Reads a key with or without the quotes of the IETF draft.
    pub fn new(header: &'a str) -> Self {
        Self(header.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(header))
    }

    /// Returns whether scripts send this value for a variable that was not set.
    pub fn is_placeholder(self) -> bool {
        ["", "null", "undefined", "None"].contains(&self.0)
            || self.0.parse().is_ok_and(|id: Uuid| id.is_nil() || id.is_max())
    }

    /// Returns the request id that the key has for this client.
    pub fn request_id(self, client: Option<&Identity>) -> Uuid {
        let id = match self.0.parse::<Uuid>() {
            // Derived ids have this version. An anonymous client could compute that of another caller, and get its response.
            Ok(id) if id.get_version() == Some(Version::Sha1) => Uuid::new_v5(&NAMESPACE, id.as_bytes()),
            _ => self.id(),
        };
        client.map_or(id, |client| Uuid::new_v5(&id, client.as_str().as_bytes()))
    }

    /// Adds the key to a call of a durable method. An operator knows only the key, and cannot derive the request id without the client.
    ///
    /// # Errors
    ///
    /// Returns an error if the metadata has no room for it.
    pub fn add_to(self, options: CallOptions) -> Result<CallOptions, InvalidMetadata> {
        let metadata = options.get_metadata().cloned().unwrap_or_default();
        Ok(options.metadata(metadata.with(METADATA_NAME, &self.id().to_string())?))
    }

    /// Returns the [id](id_of_key) of the key that a port has added to a call.
    pub(crate) fn id_in(context: &Context) -> Option<Uuid> {
        context.sent_metadata().get(METADATA_NAME)?.parse().ok()
    }

    fn id(self) -> Uuid {
        self.0.parse().unwrap_or_else(|_| Uuid::new_v5(&NAMESPACE, self.0.as_bytes()))
    }
}
