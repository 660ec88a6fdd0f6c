//! The traced types of a method, and their fingerprint.

use std::{any::TypeId, fmt, sync::OnceLock};

use parking_lot::Mutex;

use super::{DescribedType, MethodDescriptor, PrintError, same_name::ServiceCheck};
use crate::{
    base::MethodId,
    codec::{CodecError, Codecs, Layout, MessageType},
    wire::MethodVersions,
};

/// The end of errors that different versions of a method can cause.
pub(crate) const VERSION_ADVICE: &str = "compare the versions of both ends with `rpcnet schema check`";

/// The layouts of all methods that this process has used.
static LAYOUTS: Mutex<Vec<&MethodLayout>> = Mutex::new(Vec::new());

/// The types of a method's messages in this program. Generated code creates it when the method is first used.
///
/// A [`Request`](crate::Request) refers to it, so that a channel can convert the call for a server of another version.
pub struct MethodLayout {
    pub(crate) descriptor: &'static MethodDescriptor,
    pub(crate) fingerprint: u32,
    /// Created by the first call to a server that lacks this version.
    pub(super) service: OnceLock<ServiceCheck>,
    pub(crate) arguments: Layout,
    /// The items of the client's stream, or `()` without one.
    pub(crate) request_item: Layout,
    /// The value of `Ok`, or the items of the stream that the method returns.
    pub(crate) ok: Layout,
    pub(crate) err: Layout,
    /// With `#[rpc_trait(schemars)]`: the arguments, then the result and the error.
    pub(crate) described_types: OnceLock<&'static [DescribedType]>,
    /// Set by a server if the error type implements [`HttpStatus`](crate::HttpStatus).
    pub(crate) http_status: OnceLock<ReadHttpStatus>,
    /// Set by the generated code.
    pub(crate) print_error: OnceLock<PrintError>,
}

/// Decodes an error, and returns its HTTP status.
type ReadHttpStatus = fn(&Layout, &[u8]) -> Option<u16>;

/// The types of the arguments and of the request items, or of `Ok` and `Err`.
pub(crate) type TypePair = &'static [MessageType; 2];

impl MethodLayout {
    fn new(descriptor: &'static MethodDescriptor, [arguments, item]: TypePair, [ok, err]: TypePair) -> Self {
        let mut arguments = Layout::new(descriptor.path, *arguments, Some(descriptor.argument_names()));
        arguments.argument_aliases = descriptor.argument_aliases;
        let [request_item, ok, err] =
            [item, ok, err].map(|message| Layout::new(descriptor.path, *message, None));

        let mut layout = Self {
            descriptor,
            fingerprint: 0,
            service: OnceLock::new(),
            arguments,
            request_item,
            ok,
            err,
            http_status: OnceLock::new(),
            print_error: OnceLock::new(),
            described_types: OnceLock::new(),
        };
        layout.fingerprint = layout.compute_fingerprint();
        layout
    }

    fn compute_fingerprint(&self) -> u32 {
        let descriptions =
            [&self.arguments, &self.request_item, &self.ok, &self.err].map(Layout::description);
        let hash = MethodId::from_name(&descriptions.join("\n")).to_bits();

        let kind = self.descriptor.kind;
        let streams = u32::from(kind.has_request_stream()) | u32::from(kind.has_response_stream()) << 1;
        ((hash ^ hash >> 32) as u32).max(1 << 2) & !Self::STREAM_BITS | streams
    }

    /// Returns the layouts of all methods that this process has used.
    pub(crate) fn all() -> Vec<&'static Self> {
        LAYOUTS.lock().clone()
    }

    /// Returns the codecs in which a client should encode a call to this server, so that it needs no conversion.
    #[inline]
    pub(crate) fn codecs_for(&self, server: &MethodVersions) -> Codecs {
        let named = server.has_full_protocol;
        // A call in JSON is converted from bincode, whose encoder detects the values that need a check.
        Codecs {
            bincode: !named || server.contains(self.descriptor.id, self.fingerprint),
            named,
            attachments: false,
        }
    }

    /// The bits of a fingerprint that contain the directions of the streams. No codec can bridge a difference in them.
    pub(crate) const STREAM_BITS: u32 = 0b11;

    /// Returns the error with which the client will fail to decode this response or item. For `rpcnet-cluster`.
    ///
    /// The stub decodes a response when its worker is no longer known. A check before that costs a second decoding, so it is only
    /// made for some time after a response of the method was undecodable.
    #[doc(hidden)]
    #[inline]
    pub fn check_response(&self, message: &[u8]) -> Result<(), CodecError> {
        self.ok.check_after_failure(message)
    }

    /// Returns a hash of the structure of the method's types, with the names of arguments, fields and variants. It does not
    /// depend on the names of types, and is never 0.
    pub fn fingerprint(&self) -> u32 {
        self.fingerprint
    }
}

/// Formats the signature and the fingerprint, which identify a version of the method in errors.
impl fmt::Display for MethodLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` (fingerprint {:08x})", self.descriptor.signature(), self.fingerprint)
    }
}

impl fmt::Debug for MethodLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MethodLayout({self})")
    }
}

/// The layouts of a method, as a linked list. Code without the macro can use one descriptor with several types.
#[derive(Debug)]
pub(super) struct LayoutCache(OnceLock<&'static (TypeId, MethodLayout, LayoutCache)>);

impl LayoutCache {
    pub(super) const fn new() -> Self {
        Self(OnceLock::new())
    }
}

impl MethodDescriptor {
    /// Returns the layout for the types with the id `types`. Traces them at the first call.
    #[inline]
    pub(crate) fn layout(
        &'static self,
        types: TypeId,
        request: TypePair,
        response: TypePair,
    ) -> &'static MethodLayout {
        match self.layouts.0.get() {
            Some((id, layout, _)) if *id == types => layout,
            _ => self.find_layout(types, request, response),
        }
    }

    #[cold]
    fn find_layout(
        &'static self,
        types: TypeId,
        request: TypePair,
        response: TypePair,
    ) -> &'static MethodLayout {
        let mut cache = &self.layouts;
        loop {
            let create = || {
                let layout = MethodLayout::new(self, request, response);
                let entry = &*Box::leak(Box::new((types, layout, LayoutCache::new())));
                LAYOUTS.lock().push(&entry.1);
                entry
            };
            match cache.0.get_or_init(create) {
                (id, layout, _) if *id == types => return layout,
                (_, _, next) => cache = next,
            }
        }
    }
}
